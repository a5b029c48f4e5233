//! The content of the audit log.

use std::{fs, path::Path};

use quorate::testing::Cluster;
use quorate_http::{Error, Server};
use serde_json::{Value, json};

use crate::peer::{ADMIN, Peer, eventually, text, write};

/// Waits for `count` lines, and returns them without the fields that all lines share.
pub(crate) async fn lines(path: &Path, count: usize) -> Vec<Value> {
    let is_complete = |text: &String| text.matches('\n').count() >= count;
    let log = eventually(async || fs::read_to_string(path).ok().filter(is_complete)).await;
    let parse = |line| {
        let mut line: Value = serde_json::from_str(line).unwrap();
        let fields = line.as_object_mut().unwrap();
        let time = fields.remove("time").unwrap();
        chrono::DateTime::parse_from_rfc3339(time.as_str().unwrap()).unwrap();
        assert_eq!(fields.remove("address").unwrap(), "127.0.0.1");
        line
    };
    log.lines().map(parse).collect()
}

#[tokio::test]
async fn the_log_has_every_request_but_no_value_or_token_and_follows_a_rotation() {
    let (cluster, directory) = (
        Cluster::memory(1).await.unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let path = directory.path().join("audit");
    let peer = Peer::serve(&cluster, 0, Server::builder().token(ADMIN).audit_log(&path)).await;
    let ci = peer.token("ci", vec![write("kv", "a/")]).await;
    let written = ci.ok("PUT /v1/kv/a/1", "the-value").await;
    let expected = json!({
        "principal": "ci", "action": "put", "collection": "kv", "key": "a/1", "result": 200,
        "cursor": written["cursor"],
    });
    assert_eq!(lines(&path, 1).await, [expected]);

    fs::rename(&path, directory.path().join("audit.1")).unwrap();
    let body = r#"{"then":[{"op":"put","key":"a/1","value":"v"},{"op":"get","key":"b"}]}"#;
    ci.ask("POST /v1/txn", body).await;
    peer.client(Some("wrong"))
        .ask("DELETE /v1/kv/a%FF", "")
        .await;
    let admin = peer.client(Some(ADMIN));
    admin
        .ok("POST /v1/collections/set/s/insert", r#"{"key":"k"}"#)
        .await;
    let mistake = format!("DELETE /v1/access/tokens/{}", ci.token.as_ref().unwrap());
    let mistake = admin.ask(&mistake, "").await;
    admin.ok("DELETE /v1/access/tokens/ci", "").await;
    admin.ask("GET /nothing?token=secret", "").await;
    let mut lines = lines(&path, 6).await;
    for line in &mut lines {
        line.as_object_mut().unwrap().remove("cursor").unwrap();
    }
    let admin = "(administrator)";
    let expected = json!([
        {
            "principal": "ci", "action": "transact", "collection": "kv", "key": "a/1",
            "more": [{ "collection": "kv", "key": "b" }], "result": 403,
        },
        {
            "principal": null, "action": "delete", "collection": "kv", "key": null,
            "key_base64": "Yf8=", "result": 401,
        },
        {
            "principal": admin, "action": "collection", "operation": "insert", "collection": "s",
            "key": "k", "result": 200,
        },
        { "principal": admin, "action": "revoke_token", "key": null, "result": mistake.status },
        { "principal": admin, "action": "revoke_token", "key": "ci", "result": 200 },
        { "principal": admin, "action": null, "key": null, "result": 404 },
    ]);
    assert_eq!(json!(lines), expected);
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt as _;
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
    }
    peer.server.shutdown().await;

    let unusable = Server::builder().audit_log(directory.path()).bind().await;
    assert!(matches!(unusable, Err(Error::AuditLog { .. })));
}

#[tokio::test]
async fn a_line_names_the_subject_of_an_action_or_a_refusal_unless_it_may_be_a_secret() {
    let cluster = Cluster::memory(1).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit");
    let peer = Peer::serve(&cluster, 0, Server::builder().token(ADMIN).audit_log(&path)).await;
    let (admin, me) = (peer.client(Some(ADMIN)), peer.handles.net.peer());
    let ci = peer.token("ci", vec![write("kv", "")]).await;
    let lease = text(&ci.ok("POST /v1/leases?ttl=1h", "").await["lease"]);
    let client = text(&ci.ok("POST /v1/clients", "").await["client"]);
    let untagged = |id: &str| json!(id.split_once('-').unwrap().0);
    let mut expected = vec![untagged(&lease), untagged(&client)];
    let named = |field: &str, name: &str| json!({ field: name }).to_string();
    let (none, token) = (String::new(), ci.token.clone().unwrap());
    #[rustfmt::skip]
    let requests = [
        (&ci, &*format!("POST /v1/leases/{lease}/keep-alive"), &none, untagged(&lease)),
        (&ci, "DELETE /v1/leases/0123456789abcdef", &none, json!("0123456789abcdef")),
        (&ci, &format!("DELETE /v1/clients/{client}"), &none, untagged(&client)),
        (&ci, "DELETE /v1/access/tokens/a%40b", &none, json!("a@b")),
        (&ci, "POST /v1/access/tokens", &named("name", "mine"), json!("mine")),
        (&ci, "POST /v1/members/remove", &named("member", "db-3"), json!("db-3")),
        (&ci, "POST /v1/members/revoke", &named("member", &token), Value::Null),
        (&ci, &format!("GET /v1/kv/a/{token}"), &none, Value::Null),
        (&admin, &format!("GET /v1/locks/{ADMIN}"), &none, Value::Null),
        (&ci, "GET /v1/kv/qt_short", &none, json!("qt_short")),
        (&ci, "POST /v1/checkpoint?identifier=sunday", &none, json!("sunday")),
        (&admin, "POST /v1/access/tokens", &named("name", "ci"), json!("ci")),
        (&admin, "POST /v1/members/promote", &named("member", "db-3"), json!("db-3")),
        (&admin, "POST /v1/members/promote", &named("member", ADMIN), Value::Null),
        (&admin, "POST /v1/members/demote", &named("member", &me.short()), json!(me.to_string())),
        (&admin, "POST /v1/transfer-leader", &named("to", "db-3"), json!("db-3")),
        (&admin, "POST /v1/leave", &none, json!(me.to_string())),
        (&admin, "POST /v1/checkpoint?identifier=monday", &none, json!("monday")),
    ];
    for (caller, line, body, subject) in requests {
        caller.ask(line, body).await;
        expected.push(subject);
    }
    let lines = lines(&path, expected.len()).await;
    let subjects = Vec::from_iter(lines.iter().map(|it| it["key"].clone()));
    assert_eq!(subjects, expected);
}

#[tokio::test]
async fn only_a_trusted_proxy_names_the_client_for_the_log_and_the_rate_limit() {
    let cluster = Cluster::memory(1).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    for (name, proxy, is_trusted) in [("a", "127.0.0.0/8", true), ("b", "192.0.2.1", false)] {
        let path = directory.path().join(name);
        let builder = Server::builder().token(ADMIN).audit_log(&path);
        let peer = Peer::serve(&cluster, 0, builder.trust_proxy(proxy)).await;
        let wrong = peer.client(Some("wrong"));
        let from = async |address: &str| {
            let headers = [("x-forwarded-for", address)];
            wrong.send("GET /v1/kv", &headers, "").await.status
        };
        while from("192.0.2.6, 192.0.2.7").await != 429 {}
        // Addresses are hashed, so one of them may share the allowance.
        let others = [from("192.0.2.8").await, from("192.0.2.9").await];
        assert!(!is_trusted || others.contains(&401));
        let log = eventually(async || {
            fs::read_to_string(&path)
                .ok()
                .filter(|it| it.contains('\n'))
        });
        let line: Value = serde_json::from_str(log.await.lines().next().unwrap()).unwrap();
        let expected = match is_trusted {
            true => json!(["192.0.2.7", "127.0.0.1"]),
            false => json!(["127.0.0.1", null]),
        };
        assert_eq!(json!([line["address"], line["proxy"]]), expected);
    }
    let invalid = Server::builder().trust_proxy("nginx").bind().await;
    assert!(matches!(invalid, Err(Error::InvalidProxy { .. })));
}

#[tokio::test]
async fn the_line_of_a_long_refused_import_ends_with_the_refused_key() {
    let cluster = Cluster::memory(1).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit");
    let peer = Peer::serve(&cluster, 0, Server::builder().token(ADMIN).audit_log(&path)).await;
    let ci = peer.token("ci", vec![write("kv", "builds/")]).await;
    let allowed = (0..120).map(|number| format!("builds/{number}"));
    let keys = allowed.chain(["config".to_owned(), "builds/unchecked".to_owned()]);
    let entries = keys.map(|key| format!("{}\n", json!({ "key": key, "value": "" })));
    let refused = ci.ask("POST /v1/import", &String::from_iter(entries)).await;
    assert_eq!(refused.status, 403, "{}", refused.text);

    let line = &lines(&path, 1).await[0];
    let more = line["more"].as_array().unwrap();
    assert_eq!(line["key"], "builds/0");
    assert_eq!(more.len(), 99);
    assert_eq!(more[98]["key"], "config");
    assert_eq!(line["omitted"], 21);
}

#[tokio::test]
async fn a_key_cannot_control_the_terminal_that_shows_the_log() {
    let cluster = Cluster::memory(1).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit");
    let peer = Peer::serve(&cluster, 0, Server::builder().audit_log(&path)).await;
    peer.client(None)
        .ask("GET /v1/kv/%C2%9B%E2%80%AE", "")
        .await;
    assert_eq!(lines(&path, 1).await[0]["key"], "\u{9b}\u{202e}");
    assert!(fs::read_to_string(&path).unwrap().is_ascii());
}
