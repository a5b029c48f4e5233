//! `quorate-http` in this process, as the command and `quorate-client` see it.

use quorate::{
    ApplyContext, Bootstrap, GroupKey, Network, Read, StateMachine, TransactError, View,
    procedure::Procedure,
};
use quorate_client::Client;
use quorate_http::{Error, Listener, Server};
use quorate_tests::{Request, World};

/// A state machine that is not the built-in collections.
pub(super) struct Echo;

impl StateMachine for Echo {
    type Command = u64;
    type Outcome = u64;
    type Query = ();
    type Answer = ();

    fn name(&self) -> &str {
        "test.echo"
    }

    fn apply(&self, _: &mut ApplyContext<'_>, command: u64) -> u64 {
        command
    }

    fn query(&self, _: View<'_>, (): ()) {}
}

/// Starts a peer that the commands of `world` find as the group `kv`, their default.
pub(super) async fn network(world: &World, http: &Listener) -> Network {
    let builder = Network::builder("default").rendezvous(world.runtime().join("quorate"));
    let builder = builder.data_dir(world.path("program"));
    http.announce(builder, "kv").build().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_find_a_program_with_its_own_state_machine() {
    let world = World::new();
    let http = Server::builder().bind().await.unwrap();
    let (net, address) = (network(&world, &http).await, http.local_addr());
    let group = net.group(GroupKey::named("kv")).machine(Echo);
    let group = group.bootstrap(Bootstrap::Alone).open().await.unwrap();
    let server = http.serve(&net, &group);
    assert_eq!(group.execute(7).await.unwrap().outcome, 7);

    let status = world.run(&["status", "--json"]).code(0).json();
    assert_eq!(status["leader"], net.peer().to_string());
    assert_eq!(
        world.run(&["ui"]).code(0).out,
        format!("{}/ui\n", server.url())
    );
    for path in [
        "/healthz",
        "/readyz",
        "/metrics",
        "/v1/members",
        "/v1/digest",
        "/v1/checkpoints",
    ] {
        assert_eq!(
            Request::get(path).send(address).unwrap().status,
            200,
            "{path}"
        );
    }
    world
        .run(&["get", "k"])
        .fails(1, "does not serve collections, keys", "quorate status");

    world.run(&["leave", "--dissolve"]).code(0);
    server.left().await;
    server.shutdown().await;
    assert_eq!(Request::get("/v1/status").send(address), None);
    net.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_shares_the_map_kv_over_tls_unless_it_leaves_the_data_routes_out() {
    let world = World::new();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let certificate = world.secret("certificate", &made.cert.pem());
    let key = world.secret("key", &made.signing_key.serialize_pem());
    let token = "a-token-that-is-long-enough";
    let http = Server::builder()
        .token(token)
        .tls(&certificate, key)
        .bind()
        .await
        .unwrap();
    let (net, port) = (network(&world, &http).await, http.local_addr().port());
    let group = net.group(GroupKey::named("kv")).bootstrap(Bootstrap::Alone);
    let group = group.open().await.unwrap();
    let _server = http.serve(&net, &group);

    let client = Client::builder().addresses([format!("https://localhost:{port}")]);
    let client = client.ca_file(certificate).token(token).build().unwrap();
    client.kv().put("k", "v").await.unwrap();
    let map = group.map::<Vec<u8>, Vec<u8>>("kv");
    let found = map.get(&b"k".to_vec(), Read::Linearizable).await.unwrap();
    assert_eq!(found, Some(b"v".to_vec()));
    world
        .run(&["get", "k"])
        .fails(1, "token is missing", "--http-token-file");
    let file = world.secret("token", token);
    assert_eq!(
        world
            .run(&["get", "k", "--http-token-file", &file])
            .code(0)
            .out,
        "v"
    );

    let http = Server::builder()
        .without_data_routes()
        .bind()
        .await
        .unwrap();
    let address = http.local_addr();
    let _server = http.serve(&net, &group);
    let get = |path: &str| Request::get(path).send(address).unwrap();
    let api = get("/v1/openapi.json").json();
    for (path, methods) in api["paths"].as_object().unwrap() {
        let operation = methods.as_object().unwrap().values().next().unwrap();
        let is_data = ["keys", "leases", "locks", "elections", "procedures"]
            .map(Some)
            .contains(&operation["tags"][0].as_str())
            || path.starts_with("/v1/collections")
            || ["/v1/outbox", "/v1/devices"].contains(&path.as_str());
        let response = get(&path.replace(['{', '}'], ""));
        match is_data {
            true => assert_eq!(response.error(404), "not_served", "{path}"),
            false => assert_ne!(response.status, 404, "{path}"),
        }
    }
    assert_eq!(get("/v1/other").error(404), "no_such_address");
    net.close().await;
}

#[tokio::test]
async fn unsafe_or_unusable_options_are_refused() {
    let public = Server::builder()
        .listen(([0, 0, 0, 0], 0).into())
        .bind()
        .await;
    assert!(matches!(public, Err(Error::TokenRequired { .. })));
    let empty = Server::builder().token("").bind().await;
    assert!(matches!(empty, Err(Error::InvalidToken)));
    let missing = World::new().path("missing");
    let tls = Server::builder().tls(&missing, &missing).bind().await;
    assert!(matches!(tls, Err(Error::Tls { .. })));
    let first = Server::builder().bind().await.unwrap();
    let taken = Server::builder().listen(first.local_addr()).bind().await;
    assert!(matches!(taken, Err(Error::Bind { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_calls_a_procedure_with_a_token_for_nothing_else() {
    let world = World::new();
    let http = Server::builder().bind().await.unwrap();
    let net = network(&world, &http).await;
    let group = net.group(GroupKey::named("kv")).bootstrap(Bootstrap::Alone);
    let group = group.ready().await.unwrap();
    group
        .procedures()
        .add(Procedure::new("greet"), |_, call, times: i8| {
            let times = usize::try_from(times).map_err(|_| TransactError::abort("too few"))?;
            Ok(format!(
                "{}\u{9b}",
                call.caller().unwrap_or_default().repeat(times)
            ))
        });
    let _server = http.serve(&net, &group);
    world
        .run(&["token", "create", "ada", "--call", "*"])
        .fails(2, "no procedure", "wildcard");
    let token = world
        .run(&["token", "create", "ada", "--call", "gr"])
        .code(0)
        .out;
    assert!(
        world
            .run(&["token", "list"])
            .code(0)
            .out
            .contains(r#"call "gr"*"#)
    );
    let file = world.secret("ada", token.trim());
    let run = |words: &[&str]| world.run(&[words, &["--http-token-file", &file]].concat());
    assert_eq!(
        run(&["procedure", "greet", "2"]).code(0).json(),
        "adaada\u{9b}"
    );
    run(&["procedure", "greet", "-1"]).fails(1, "too few", "nothing was changed");
    run(&["procedure", "greet", "two"]).fails(2, "not JSON", "quote");
    run(&["procedure", "greet"]).fails(2, "expected i8", "argument type");
    run(&["put", "key", "value"]).fails(1, "lacks the right write", "token");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_listener_explains_its_wait_and_keeps_other_requests_for_the_program() {
    let world = World::new();
    let http = Server::builder().bind().await.unwrap();
    let address = http.local_addr();
    let get = move |path: &str| Request::get(path).send(address).unwrap();
    let early = std::thread::spawn(move || get("/page"));
    assert_eq!(get("/healthz").status, 503);

    let net = network(&world, &http).await;
    let group = net
        .group(GroupKey::named("kv"))
        .bootstrap(Bootstrap::Expect(3));
    let group = group.open().await.unwrap();
    let status = world.run(&["status", "--timeout-ms", "30s"]).code(0).out;
    assert!(status.contains("1 of 3 peers"), "{status}");
    for (path, code) in [
        ("/healthz", 503),
        ("/readyz", 503),
        ("/metrics", 200),
        ("/ui", 200),
    ] {
        assert_eq!(get(path).status, code, "{path}");
    }

    let _server = http
        .with_file("/page", "text/plain", "hello")
        .serve(&net, &group);
    assert_eq!(early.join().unwrap().body, b"hello");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_listener_requires_its_token_and_frees_its_port_when_dropped() {
    let world = World::new();
    let http = Server::builder().token("secret").bind().await.unwrap();
    let (net, address) = (network(&world, &http).await, http.local_addr());
    let _group = net.group(GroupKey::named("kv")).ready().await.unwrap();
    let code = |path: &str| {
        Request::get(path)
            .send(address)
            .map(|response| response.status)
    };
    assert_eq!(
        (code("/v1/status"), code("/readyz")),
        (Some(401), Some(503))
    );
    drop(http);
    assert_eq!(code("/readyz"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_credential_is_issued_that_nothing_would_answer() {
    let world = World::new();
    let http = Server::builder().bind().await.unwrap();
    let net = network(&world, &http).await;
    let group = net.group(net.ticket([7; 32]).group_key("kv"));
    let group = group.bootstrap(Bootstrap::Alone).ready().await.unwrap();
    let mut server = http.serve(&net, &group);
    let device = ["token", "create", "phone", "--read=", "--connection-string"];
    world
        .run(&["invite"])
        .fails(1, "nobody would answer", "Access::admit");
    world
        .run(&device)
        .fails(1, "no token was created", "serve_by_key");

    group.access().admit([7; 32], |_, _| async { false });
    server.serve_by_key().unwrap();
    world.run(&["invite"]).code(0);
    world.run(&device).code(0);
}
