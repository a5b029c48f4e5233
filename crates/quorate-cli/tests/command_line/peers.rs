//! `quorate peers`, `up --tag` and `GET /v1/peers`.

use quorate_tests::{Request, Up, World, eventually};
use serde_json::{Value, json};

const PEERS: [&str; 3] = ["peers", "--timeout", "50s"];

#[test]
fn a_peer_is_listed_with_its_name_tags_and_group() {
    let world = World::new();
    let up = world.up(&[
        "--name",
        "till",
        "--tag",
        "role=till",
        "--tag",
        " zone = a b ",
    ]);
    up.wait_ready();
    let listed = eventually("the group is listed", || {
        let body = world
            .run(&[&PEERS[..], &["--json"]].concat())
            .code(0)
            .json();
        let mut peers = body["peers"].as_array()?.iter();
        peers.find(|it| it["groups"][0]["name"] == "kv").cloned()
    });
    assert_eq!(listed["id"], up.status()["peer"]);
    assert_eq!(listed["name"], "till");
    assert_eq!(listed["tags"], json!({"role": "till", "zone": "a b"}));

    let table = world
        .run(&[&PEERS[..], &["--require", "role=till"]].concat())
        .code(0)
        .out;
    assert_eq!(table.lines().count(), 2, "{table}");
    assert!(
        table.contains("role=till") && table.contains("group:kv"),
        "{table}"
    );
    let none = world
        .run(&[&PEERS[..], &["--require", "role=shelf"]].concat())
        .code(0);
    assert!(
        none.out.is_empty() && none.err.contains("required tags"),
        "{}",
        none.err
    );
}

#[test]
fn a_short_lived_peer_is_in_the_catalog_and_nowhere_else() {
    let world = World::new();
    let mut watch = Up::spawn(world.command(&["peers", "--watch", "--name", "watcher"]));
    eventually("the default key exists", || {
        let key = world.home().join(".local/share/quorate/default/key");
        key.exists().then_some(())
    });
    world
        .run(&["get", "key"])
        .fails(1, "no peer of group kv", "quorate up");
    assert!(
        !world
            .home()
            .join(".local/share/quorate/default/kv")
            .exists()
    );

    let mut up = world.up(&["--name", "till"]);
    up.wait_ready();
    watch.wait_line(|line| line.starts_with("joined") && line.contains("till"));
    eventually("the route lists both peers", || {
        let body = Request::get("/v1/peers").send(up.http)?.json();
        let named = |it: &Value| (it["name"].to_string(), it["self"] == true);
        let mut peers: Vec<_> = body["peers"].as_array()?.iter().map(named).collect();
        peers.sort();
        let expected = [
            ("\"till\"".to_owned(), true),
            ("\"watcher\"".to_owned(), false),
        ];
        (peers == expected).then_some(())
    });
    assert_eq!(up.status()["peers"], json!([]));
    up.stop("TERM");
    watch.wait_line(|line| line.starts_with("departed") && line.contains("till"));
    assert!(watch.stop("INT").0.success());
}

#[test]
#[ignore = "slow"]
fn another_secret_finds_nobody_and_a_ticket_finds_the_peer() {
    let (here, there) = (World::new(), World::new());
    let up = here.alone();
    let key = here.secret("other", &"7".repeat(64));
    let nobody = here.run(&["peers", "--key-file", &key, "--json"]).code(0);
    assert_eq!(nobody.json(), json!({"peers": []}));
    assert!(nobody.err.contains("the same secret"), "{}", nobody.err);

    let ticket = here.run(&["ticket"]).code(0).out;
    let found = there.run(&[&PEERS[..], &["--peer", ticket.trim(), "--full-ids"]].concat());
    let id = up.status()["peer"].as_str().unwrap().to_owned();
    assert!(found.code(0).out.contains(&id));
}

#[test]
fn bad_tags_are_usage_errors() {
    let world = World::new();
    for (tag, says) in [
        ("worker", "KEY=VALUE"),
        ("a b=c", "tag key"),
        ("a=\x1b[2J", "value"),
    ] {
        for command in ["up", "peers"] {
            let ran = world.run(&[command, "--tag", tag]).code(2);
            assert!(
                ran.err.contains(says) && !ran.err.contains('\x1b'),
                "{}",
                ran.err
            );
        }
    }
    let tags: Vec<String> = (0..65).map(|n| format!("--tag=t{n}=")).collect();
    let tags = tags.iter().map(String::as_str);
    let arguments: Vec<&str> = ["peers"].into_iter().chain(tags).collect();
    world.run(&arguments).fails(2, "too many tags", "--tag");
}
