//! The sessions of signed-in users, and the count of a rate limit.

use std::{
    net::SocketAddr,
    path::Path,
    time::{Duration, SystemTime},
};

use quorate::{
    TransactError,
    access::{Grant, unstable::users::Limits},
    prelude::*,
};
use quorate_http::{
    Server,
    unstable::{SignIn, with_sign_in},
};
use quorate_server::sign_in::RateLimit;
use quorate_tests::{PATIENCE, Request, Response, World};
use serde_json::{Value, json};

use crate::compatibility::{fixture, program::Program};

const FIXTURE: &str = "sessions";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const CENTURY: Duration = DAY.saturating_mul(100 * 365);
const ACCOUNTS: RateLimit = RateLimit::new("new accounts", 1, DAY);
const ADMIN: &str = "token-of-a-throwaway-test-group";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn released_sessions_renew_and_their_rate_limits_hold() {
    for archive in fixture::archives(FIXTURE, "0.1.5") {
        let world = World::new();
        fixture::unpack(&archive, &world.home());
        read_back(&world.home()).await;
    }
}

/// This test is also the generator of the fixture.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn sessions_written_by_this_library_continue() {
    let world = World::new();
    let expected = write(&world.home()).await;
    fixture::record(&Program::this_build(), FIXTURE, &world.home(), &expected);
    read_back(&world.home()).await;
}

/// Returns the users' tokens. Ada's is in the checkpoint, Bob's is in the log, and Eve has signed
/// out.
async fn write(root: &Path) -> Value {
    let (net, group, _server, address) = serve(root).await;
    let mut tokens = json!({});
    for user in ["ada", "bob", "eve"] {
        let sign_in = Request::post("/v1/session", &json!(user));
        tokens[user] = sign_in.send(address).unwrap().json()["token"].take();
        charge(&group, user).await.unwrap();
        if user == "ada" {
            group.checkpoint().timeout(PATIENCE).await.unwrap();
        }
    }
    let signed_out = send(address, Request::delete("/v1/session"), &tokens["eve"]);
    assert_eq!(signed_out.status, 200);
    net.close().await;
    tokens
}

async fn read_back(root: &Path) {
    let (_net, group, _server, address) = serve(root).await;
    let tokens = fixture::expected(root);
    let renew = |user| send(address, Request::new("PUT", "/v1/session"), &tokens[user]);
    for user in ["ada", "bob"] {
        let put = |owner| {
            let request = Request::put(format!("/v1/kv/{owner}/note"), "text");
            send(address, request, &tokens[user]).status
        };
        assert_eq!((put(user), put("eve")), (200, 403));
        let renewed = renew(user).json();
        assert_eq!(renewed["user"], user, "{renewed}");
        assert_eq!(renewed["grants_changed"], false);
        let refusal = charge(&group, user).await.unwrap_err().to_string();
        assert!(refusal.contains("try again in 86400 s"), "{refusal}");
    }
    assert_eq!(renew("eve").status, 401);
    charge(&group, "newcomer").await.unwrap();
}

/// Starts a member at which a visitor signs in by a name alone.
async fn serve(root: &Path) -> (Network, Group, Server, SocketAddr) {
    let net = Network::builder("fixture").without_rendezvous();
    let net = net.data_dir(root.join("member")).build().await.unwrap();
    let group = net.group(GroupKey::named("sessions"));
    let group = group.bootstrap(Bootstrap::Alone).ready().await.unwrap();
    let sign_in = SignIn {
        check: Box::new(|credentials, _| {
            let user: String = serde_json::from_value(credentials)?;
            Ok(Box::pin(async { Ok(user) }))
        }),
        grants: Box::new(|user| {
            let (collection, prefix) = ("kv".to_owned(), format!("{user}/").into_bytes());
            Box::pin(async { Ok(vec![Grant::Write { collection, prefix }]) })
        }),
        limits: Limits {
            ttl: CENTURY,
            max_age: CENTURY,
            per_user: 8,
            total: 100,
        },
        burst: 100,
        interval: DAY,
    };
    let listener = Server::builder().token(ADMIN).bind().await.unwrap();
    let address = listener.local_addr();
    let server = with_sign_in(listener, sign_in, 100).serve(&net, &group);
    (net, group, server, address)
}

fn send(address: SocketAddr, request: Request, token: &Value) -> Response {
    let bearer = format!("Bearer {}", token.as_str().unwrap());
    let request = request.header("Authorization", &bearer);
    request.send(address).unwrap()
}

/// Counts an action at a fixed time, so that the age of the fixture does not matter.
async fn charge(group: &Group, user: &str) -> Result<(), TransactError> {
    let charged = group.transact(|tx| ACCOUNTS.charge(tx, user, SystemTime::UNIX_EPOCH + DAY));
    charged.await.map(drop)
}
