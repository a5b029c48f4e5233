//! Signing in, renewing and signing out, and the URLs that a page learns.

use std::time::Duration;

use futures::future::join_all;
use quorate::{Error, Named, Read, Set, access::Grant, procedure::Procedure};
use quorate_client::{
    Client, ErrorKind,
    sign_in::request_token,
    unstable::{
        call::ApiRequest,
        endpoint::{CallError, Endpoint},
    },
};
use quorate_server::{
    App, Context,
    sign_in::{SignIn, Visitor, refuse},
};
use quorate_testkit::{Fault, FaultKind, Host, Result, Sim, check};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::common::{ADMIN, client, millis, secs, until};

const TTL: Duration = Duration::from_secs(60);

/// A name is its own password.
async fn admit(_: Context, _: Visitor, name: String) -> std::result::Result<String, Error> {
    match name.as_str() {
        "uninvited" => Err(refuse("who are you?")),
        "crash" => Err(Error::other("the secret cause")),
        _ => Ok(name),
    }
}

/// The key `role/USER` changes a user's prefix, or bans the user.
async fn grants(server: Context, user: String) -> std::result::Result<Vec<Grant>, Error> {
    let roles = server.group().map::<Vec<u8>, Vec<u8>>("kv");
    let role = roles.get(&format!("role/{user}").into_bytes(), Read::Linearizable);
    let prefix = role.await?.unwrap_or(format!("{user}/").into_bytes());
    if prefix == b"banned" {
        return Err(refuse("you are banned"));
    }
    let collection = "kv".to_owned();
    Ok(vec![Grant::Read { collection, prefix }])
}

fn peers(sim: &mut Sim, count: usize, tune: fn(SignIn) -> SignIn) {
    sim.finish_within(secs(300));
    sim.hosts("peer", count, move |host| async move {
        let sign_in = tune(SignIn::new(admit, grants).token_ttl(TTL));
        let app = App::new("sessions").sign_in(sign_in);
        let options = host.app_options(80, ADMIN)?;
        Ok(app.serve(options, host.stop_requested()).await?)
    });
}

/// Returns the status and the body, or `None` without a response.
async fn send(url: &str, method: &str, path: &str, token: &str) -> Option<(u16, Value)> {
    let mut endpoint = Endpoint::parse(url).unwrap();
    endpoint.token = Some(token.to_owned());
    let mut request = ApiRequest::get(path, secs(5));
    request.method = method.parse().unwrap();
    let answer = match endpoint.exchange(request).await {
        Ok(answer) => answer,
        Err(CallError::Status(answer)) => *answer,
        Err(_) => return None,
    };
    Some((answer.status.as_u16(), answer.json().unwrap()))
}

async fn session(url: &str, method: &str, token: &str) -> Option<u16> {
    Some(send(url, method, "/v1/session", token).await?.0)
}

async fn ready(host: &Host) -> (Client, String) {
    let admin = client(host, ADMIN);
    until(async || admin.kv().put("first", "").await.ok()).await;
    (admin, host.urls("peer", 80).remove(0))
}

async fn refusal(url: &str, credentials: impl serde::Serialize) -> String {
    request_token(url, credentials)
        .await
        .unwrap_err()
        .to_string()
}

#[test]
fn renewals_extend_a_token_up_to_its_age_and_follow_the_grants() {
    check(0..1, |sim| {
        peers(sim, 1, |sign_in| sign_in.max_age(3 * TTL));
        sim.client("page", |host| async move {
            let (admin, url) = ready(&host).await;
            let idle = request_token(&url, "idle").await?;
            let token = request_token(&url, "ann").await?;
            let ann = client(&host, &token);
            let error = ann.kv().get("shared/a").await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unauthorized);
            admin.kv().put("role/ann", "shared/").await?;
            for is_first in [true, false, false, false] {
                sleep(secs(40)).await;
                let (_, body) = send(&url, "PUT", "/v1/session", &token).await.unwrap();
                assert_eq!(body["grants_changed"], is_first, "{body}");
                assert_eq!(ann.kv().get("shared/a").await?, None);
            }
            assert_eq!(session(&url, "PUT", &idle).await, Some(401));
            sleep(secs(25)).await;
            assert_eq!(session(&url, "PUT", &token).await, Some(401));
            assert_eq!(session(&url, "PUT", ADMIN).await, Some(401));

            let token = request_token(&url, "ann").await?;
            admin.kv().put("role/ann", "banned").await?;
            assert_eq!(session(&url, "PUT", &token).await, Some(401));
            assert!(client(&host, &token).kv().get("shared/a").await.is_err());
            assert!(refusal(&url, "ann").await.contains("you are banned"));
            Ok(())
        });
    });
}

#[test]
fn a_renewal_that_takes_a_grant_ends_the_streams_that_use_it() {
    check(0..1, |sim| {
        peers(sim, 1, |sign_in| sign_in);
        sim.client("page", |host| async move {
            let (admin, url) = ready(&host).await;
            let token = request_token(&url, "ann").await?;
            let mut watch = client(&host, &token).kv().watch("ann/").await?;
            admin.kv().put("role/ann", "other/").await?;
            assert_eq!(session(&url, "PUT", &token).await, Some(200));
            sleep(secs(2)).await;
            admin.kv().put("ann/secret", "").await?;
            let error = timeout(secs(30), watch.next()).await?.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unauthorized);
            Ok(())
        });
    });
}

#[test]
fn visitors_are_limited_and_learn_only_the_reasons_of_refusals() {
    check(0..1, |sim| {
        peers(sim, 1, |sign_in| {
            let sign_in = sign_in.max_sessions_per_user(2).max_sessions(4);
            sign_in.max_attempts(12, secs(10))
        });
        sim.client("page", |host| async move {
            let (_, url) = ready(&host).await;
            assert!(refusal(&url, "uninvited").await.contains("who are you?"));
            assert!(!refusal(&url, "crash").await.contains("secret"));
            assert!(refusal(&url, "ann/../bob").await.contains("1 to 56"));
            assert!(refusal(&url, 7).await.contains("invalid credentials"));

            let both = join_all([request_token(&url, "ann"), request_token(&url, "ann")]).await;
            sleep(secs(1)).await;
            request_token(&url, "ann").await?;
            let mut statuses = Vec::new();
            for token in both {
                statuses.extend(session(&url, "PUT", &token?).await);
            }
            statuses.sort_unstable();
            assert_eq!(statuses, [200, 401]);
            for name in ["bob", "cy"] {
                request_token(&url, name).await?;
            }
            assert!(refusal(&url, "di").await.contains("limit of 4 sessions"));
            for _ in 0..2 {
                assert!(refusal(&url, "uninvited").await.contains("who are you?"));
            }
            assert!(refusal(&url, "bob").await.contains("too often"));
            sleep(2 * TTL).await;
            request_token(&url, "di").await?;
            Ok(())
        });
    });
}

/// Signs in and out through any peer, and returns the number of sessions that it has ended. The
/// model is one token, which must be valid from its sign-in until its sign-out, and never after.
async fn come_and_go(host: &Host, user: &str, rounds: impl Fn(usize) -> bool) -> usize {
    let urls = host.urls("peer", 80);
    let any = || &urls[host.random(urls.len() as u64) as usize];
    let mut ended = 0;
    while rounds(ended) {
        let token = until(async || request_token(any(), user).await.ok()).await;
        assert!(token.ends_with(&format!(".{user}")));
        for _ in 0..3 {
            sleep(millis(host.random(1500))).await;
            assert_ne!(session(any(), "PUT", &token).await, Some(401));
        }
        // A renewal that races with the sign-out must not bring the token back.
        let sign_out = until(async || match session(any(), "DELETE", &token).await {
            Some(200 | 401) => Some(()),
            _ => None,
        });
        let renewal = async {
            // New grants make the renewal write.
            let (admin, key) = (client(host, ADMIN), format!("role/{user}"));
            drop(admin.kv().put(key, format!("{ended}/")).await);
            session(any(), "PUT", &token).await
        };
        let late_sign_out = async {
            sleep(millis(host.random(20))).await;
            sign_out.await;
        };
        tokio::join!(late_sign_out, renewal);
        for url in &urls {
            assert_ne!(session(url, "PUT", &token).await, Some(200));
        }
        ended += 1;
    }
    ended
}

/// No token expires or is replaced within a test.
fn without_limits(sign_in: SignIn) -> SignIn {
    let sign_in = sign_in.token_ttl(100_000 * TTL).max_age(100_000 * TTL);
    sign_in
        .max_sessions_per_user(100)
        .max_attempts(1000, millis(1))
}

#[test]
fn a_session_lasts_from_its_sign_in_to_its_sign_out_under_random_faults() {
    check(0..quorate_tests::thorough(2, 4), |sim| {
        peers(sim, 3, without_limits);
        sim.random_faults(FaultKind::ALL, secs(20));
        sim.client("page", |host| async move {
            let rounds = |ended| !host.is_healed() || ended < 2;
            join_all(["ann", "bob"].map(|user| come_and_go(&host, user, rounds))).await;
            Ok(())
        });
    });
}

const DAY: i64 = 24 * 60 * 60;

/// Checks at every peer that tokens from every peer last for their TTL, and no longer.
async fn tokens_last_their_time(host: &Host) -> Result {
    let urls = host.urls("peer", 80);
    let mut tokens = Vec::new();
    for (number, url) in urls.iter().enumerate() {
        let user = format!("user-{number}");
        tokens.push(until(async || request_token(url, &user).await.ok()).await);
    }
    let expect = async |status| {
        for (url, token) in urls
            .iter()
            .flat_map(|url| tokens.iter().map(move |t| (url, t)))
        {
            let answer = send(url, "GET", "/v1/access/self", token).await;
            assert_eq!(answer.unwrap().0, status, "{url} checks {token}");
            assert_eq!(session(url, "PUT", token).await, Some(status));
        }
    };
    for pause in [secs(1), TTL / 2, TTL * 3 / 4] {
        sleep(pause).await;
        expect(200).await;
    }
    sleep(TTL + secs(1)).await;
    expect(401).await;
    Ok(())
}

#[test]
fn one_wrong_clock_neither_ends_nor_extends_a_session() {
    check(0..quorate_tests::thorough(2, 6), |sim| {
        peers(sim, 3, |sign_in| sign_in);
        let wrong = format!("peer-{}", sim.seed() % 3);
        let offset = [30 * DAY, -30 * DAY][sim.seed() as usize % 2];
        // The clock is wrong from the start, or jumps while the tokens are in use.
        let from = secs([0, 20][sim.seed() as usize / 4 % 2]);
        sim.script(from..secs(200), Fault::clock_jump(&wrong, offset));
        sim.client("page", |host| async move {
            ready(&host).await;
            tokens_last_their_time(&host).await?;
            assert!(host.elapsed() < secs(200));
            Ok(())
        });
    });
}

#[test]
fn a_restarted_peer_learns_the_time_before_it_judges_a_token() {
    check(0..2, |sim| {
        peers(sim, 3, |sign_in| sign_in);
        let offset = [30 * DAY, -30 * DAY][sim.seed() as usize % 2];
        sim.script(secs(0)..secs(200), Fault::clock_jump("peer-2", offset));
        sim.client("page", move |host| async move {
            let (_, url) = ready(&host).await;
            let expired = request_token(&url, "old").await?;
            host.inject(Fault::crash("peer-2"), TTL);
            sleep(TTL + secs(10)).await;
            let valid = request_token(&url, "new").await?;
            sleep(secs(1)).await;
            let wrong = &host.urls("peer", 80)[2];
            let (token, status) = match offset > 0 {
                true => (valid, 200),
                false => (expired, 401),
            };
            let answer = send(wrong, "GET", "/v1/access/self", &token).await;
            assert_eq!(answer.unwrap().0, status);
            Ok(())
        });
    });
}

#[test]
fn a_peer_that_has_seen_no_agreement_neither_sets_nor_judges_an_expiry() {
    check(0..2, |sim| {
        peers(sim, 3, |sign_in| sign_in);
        let offset = [30 * DAY, -30 * DAY][sim.seed() as usize % 2];
        sim.script(secs(0)..secs(200), Fault::clock_jump("peer-1", offset));
        sim.client("page", move |host| async move {
            let (_, url) = ready(&host).await;
            let expired = request_token(&url, "old").await?;
            sleep(TTL).await;
            let valid = request_token(&url, "ann").await?;
            host.inject(Fault::crash("peer-2"), secs(100));
            host.inject(Fault::crash("peer-1"), secs(1));
            sleep(secs(10)).await;
            let wrong = &host.urls("peer", 80)[1];
            let misjudged = if offset > 0 { &valid } else { &expired };
            for (method, path, token) in [
                ("GET", "/v1/access/self", misjudged),
                ("PUT", "/v1/session", &valid),
            ] {
                let (status, body) = send(wrong, method, path, token).await.unwrap();
                assert_eq!((status, &body["error"]), (503, &"no_agreed_time".into()));
            }
            assert!(refusal(wrong, "bob").await.contains("cannot sign users in"));
            assert_eq!(session(&url, "PUT", &valid).await, Some(200));
            Ok(())
        });
    });
}

#[test]
fn the_route_is_described_and_its_refusals_lead_to_success() {
    check(0..1, |sim| {
        peers(sim, 1, |sign_in| sign_in.max_attempts(1, secs(30)));
        sim.client("page", |host| async move {
            let (_, url) = ready(&host).await;
            let (_, api) = send(&url, "GET", "/v1/openapi.json", ADMIN).await.unwrap();
            let methods = api["paths"]["/v1/session"].as_object().unwrap();
            assert_eq!(
                Vec::from_iter(methods.keys()),
                ["delete", "get", "post", "put"]
            );
            // The catch-up has a schema with the name of the route's Rust type.
            assert!(api["components"]["schemas"]["SessionBody"]["properties"]["user"].is_null());
            let token = request_token(&url, "ann").await?;
            for (method, schema) in [("GET", "MemberUrlsBody"), ("PUT", "UserSessionBody")] {
                let (_, body) = send(&url, method, "/v1/session", &token).await.unwrap();
                let described = &api["components"]["schemas"][schema]["properties"];
                let mut fields = body.as_object().unwrap().keys();
                assert!(fields.all(|field| described[field].is_object()), "{body}");
            }
            let refused = async |name: &str| {
                let mut request = ApiRequest::get("/v1/session", secs(5)).with_json(&name);
                request.method = "POST".parse().unwrap();
                match Endpoint::parse(&url).unwrap().exchange(request).await {
                    Err(CallError::Status(answer)) => answer,
                    _ => panic!("the attempt was not refused"),
                }
            };
            let too_large: Value = refused(&"a".repeat(20_000)).await.json().unwrap();
            assert_eq!(too_large["hint"], "send a smaller body");

            sleep(secs(10)).await;
            let answer = refused("bob").await;
            let wait: u64 = answer.headers["retry-after"].to_str()?.parse()?;
            assert!((15..=20).contains(&wait), "{wait}");
            sleep(secs(wait)).await;
            request_token(&url, "bob").await?;
            Ok(())
        });
    });
}

#[test]
fn salts_differ_between_attempts_and_are_replayed() {
    async fn salted(_: Context, visitor: Visitor, _: ()) -> std::result::Result<String, Error> {
        Ok(format!("{:x}", u128::from_le_bytes(visitor.salt())))
    }
    // `check` runs the seed twice, and the name is part of the compared frames.
    check(0..1, |sim| {
        sim.hosts("peer", 2, move |host| async move {
            let app = App::new("sessions").sign_in(SignIn::new(salted, grants));
            let options = host.app_options(80, ADMIN)?;
            Ok(app.serve(options, host.stop_requested()).await?)
        });
        sim.client("page", |host| async move {
            let (_, url) = ready(&host).await;
            let mut users = Vec::new();
            for _ in 0..2 {
                let token = request_token(&url, ()).await?;
                users.push(token.rsplit('.').next().unwrap().to_owned());
            }
            assert_ne!(users[0], users[1]);
            Ok(())
        });
    });
}

async fn sign_in_with_nonce(url: &str, user: &str, nonce: &str) -> String {
    let mut request = ApiRequest::get("/v1/session", secs(5)).with_json(&user);
    request.method = "POST".parse().unwrap();
    request
        .headers
        .insert("quorate-nonce", nonce.parse().unwrap());
    let answer = Endpoint::parse(url).unwrap().exchange(request).await;
    let body: Value = answer.map_err(|_| "no session").unwrap().json().unwrap();
    body["token"].as_str().unwrap().to_owned()
}

#[test]
fn a_repeated_sign_in_takes_one_session_and_revives_none() {
    check(0..1, |sim| {
        peers(sim, 3, |sign_in| sign_in.max_sessions_per_user(2));
        sim.client("page", |host| async move {
            let (_, url) = ready(&host).await;
            wait_for_urls(&url, 3).await?;
            let other_device = sign_in_with_nonce(&url, "ann", "other").await;
            let urls = host.urls("peer", 80);
            let tokens = join_all(urls.iter().map(|url| sign_in_with_nonce(url, "ann", "1"))).await;
            let token = sign_in_with_nonce(&url, "ann", "1").await;
            assert!(tokens.iter().all(|concurrent| *concurrent == token));
            assert_eq!(session(&url, "PUT", &other_device).await, Some(200));
            assert_ne!(
                sign_in_with_nonce(&url, "bob", "1").await[..20],
                token[..20]
            );

            assert_eq!(session(&url, "DELETE", &token).await, Some(200));
            assert_ne!(sign_in_with_nonce(&url, "ann", "1").await, token);
            assert_eq!(session(&url, "PUT", &token).await, Some(401));
            Ok(())
        });
    });
}

async fn wait_for_urls(url: &str, count: usize) -> Result {
    let mut last = None;
    let listed = until(async || {
        last = send(url, "GET", "/v1/addresses", ADMIN).await;
        (last.as_ref()?.1["urls"].as_array()?.len() == count).then_some(())
    });
    let listed = timeout(secs(60), listed).await;
    Ok(listed.map_err(|_| format!("the peer does not list {count} URLs: {last:?}"))?)
}

#[test]
fn the_others_sign_users_in_and_list_each_other_while_a_peer_stays_down() {
    check(0..1, |sim| {
        peers(sim, 3, without_limits);
        sim.client("page", |host| async move {
            let (_, url) = ready(&host).await;
            wait_for_urls(&url, 3).await?;
            let (_, public) = send(&url, "GET", "/v1/session", "none").await.unwrap();
            assert_eq!(public["urls"].as_array().map(Vec::len), Some(3));
            assert_eq!(public["members"], 3);
            host.inject(Fault::crash("peer-2"), secs(200));
            assert_eq!(come_and_go(&host, "ann", |ended| ended < 3).await, 3);
            wait_for_urls(&url, 2).await?;
            assert!(host.elapsed() < secs(200));
            Ok(())
        });
    });
}

/// Returns a server whose procedure `remove` ends a user's sessions. A check takes a second.
fn accounts() -> App {
    const REMOVED: Named<Set<String>> = Named::new("removed");
    let check = async |server: Context, _: Visitor, name: String| {
        let removed = server.group().collection(REMOVED);
        let is_removed = removed.contains(&name, Read::Linearizable).await?;
        sleep(secs(1)).await;
        (!is_removed).then_some(name).ok_or(refuse("no such user"))
    };
    let app = App::new("sessions").sign_in(SignIn::new(check, grants));
    app.on_open(|group| {
        let remove = Procedure::new("remove");
        group.procedures().add(remove, |tx, _, user: String| {
            tx.remove_user(&user);
            tx.defer(tx.collection(REMOVED).insert(user));
            Ok(())
        });
        let register = Procedure::new("register");
        group.procedures().add(register, |tx, _, user: String| {
            tx.defer(tx.collection(REMOVED).remove(user));
            Ok(())
        });
    })
}

fn account_peers(sim: &mut Sim) {
    sim.hosts("peer", 3, |host| async move {
        let options = host.app_options(80, ADMIN)?;
        Ok(accounts().serve(options, host.stop_requested()).await?)
    });
}

#[test]
fn a_procedure_and_an_operator_end_all_sessions_of_one_user() {
    check(0..1, |sim| {
        account_peers(sim);
        sim.client("page", |host| async move {
            let (admin, url) = ready(&host).await;
            let names = ["ann", "ann", "ann.0", "bob"];
            let tokens = join_all(names.map(|name| request_token(&url, name))).await;
            let tokens = Vec::from_iter(tokens.into_iter().map(|token| token.unwrap()));
            let statuses =
                async || join_all(tokens.iter().map(|it| session(&url, "PUT", it))).await;
            // This check has accepted the user before the removal.
            let (late, removed) = tokio::join!(refusal(&url, "ann"), async {
                sleep(millis(500)).await;
                admin.call_procedure::<()>("remove", "ann").await?;
                Ok::<_, quorate_client::Error>(statuses().await)
            });
            assert_eq!(removed?, [401, 401, 200, 200].map(Some));
            assert!(late.contains("no such user"), "{late}");
            let ended = send(&url, "DELETE", "/v1/access/sessions/bob", ADMIN).await;
            assert_eq!(ended.unwrap().1["count"], 1);
            let again = request_token(&url, "bob").await?;
            sleep(secs(10)).await;
            assert_eq!(statuses().await, [401, 401, 200, 401].map(Some));
            assert_eq!(session(&url, "PUT", &again).await, Some(200));
            Ok(())
        });
    });
}

#[test]
fn the_tokens_of_a_name_differ_after_each_removal_and_not_after_a_sign_out() {
    check(0..1, |sim| {
        account_peers(sim);
        sim.client("page", |host| async move {
            let (admin, url) = ready(&host).await;
            let owner = async || {
                let token = request_token(&url, "ann").await.unwrap();
                assert_eq!(session(&url, "PUT", &token).await, Some(200));
                let start = token.strip_suffix(".ann").unwrap();
                start.split('_').nth(2).map(str::to_owned)
            };
            let mut owners = vec![owner().await];
            for _ in 0..2 {
                admin.call_procedure::<()>("remove", "ann").await?;
                admin.call_procedure::<()>("register", "ann").await?;
                let later = owner().await;
                assert!(later.is_some() && !owners.contains(&later), "{later:?}");
                let ended = send(&url, "DELETE", "/v1/access/sessions/ann", ADMIN).await;
                assert_eq!(ended.unwrap().1["count"], 1);
                assert_eq!(owner().await, later);
                owners.push(later);
            }
            assert_eq!(owners[0], None);
            Ok(())
        });
    });
}

#[test]
fn sessions_end_even_if_the_procedures_peer_dies_after_the_commit() {
    check(0..quorate_tests::thorough(6, 24), |sim| {
        account_peers(sim);
        let delay = millis(4 * sim.seed());
        sim.client("page", move |host| async move {
            let (admin, _) = ready(&host).await;
            let urls = host.urls("peer", 80);
            let token = request_token(&urls[1], "ann").await?;
            let one_peer = Client::builder()
                .addresses([&urls[0]])
                .token(ADMIN)
                .build()?;
            one_peer.call_procedure::<()>("remove", "nobody").await?;
            drop(timeout(delay, one_peer.call_procedure::<()>("remove", "ann")).await);
            host.inject(Fault::crash("peer-0"), secs(60));
            sleep(secs(8)).await;
            let is_removed = admin.set("removed").contains("ann").await?;
            let expected = if is_removed { 401 } else { 200 };
            assert_eq!(session(&urls[1], "PUT", &token).await, Some(expected));
            Ok(())
        });
    });
}
