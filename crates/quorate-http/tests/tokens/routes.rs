//! Every route of the OpenAPI description, with every kind of grant.

use std::collections::BTreeSet;

use quorate::access::Grant;
use serde_json::{Map, Value, json};

use crate::peer::{ADMIN, Client, Peer, alone, lock, read, text, write};

/// Each collection has the name of its kind.
const COLLECTIONS: &str = "kv map set list cell once counter priority_queue queue";

/// The lines are `operation | rights | request | body`. The right `read` is needed for the prefix
/// `a/`, and `READ` for all keys. `?no=1` makes the handler refuse what would change the group.
const ROUTES: &str = r#"
get | read | GET /v1/kv/a/1
get | read | HEAD /v1/kv/a%2F1
put | write | PUT /v1/kv/a/1
put | write | PUT /v1/kv/a/1?lease=LEASE
put | read write | PUT /v1/kv/a/1 | if-match
put | read write | PUT /v1/kv/a/1 | if-none-match
delete | write | DELETE /v1/kv/a/1
delete | read write | DELETE /v1/kv/a/1 | if-match
delete | read write | DELETE /v1/kv/a/1 | if-none-match
compare_and_swap | read write | POST /v1/kv/a/1/cas | {"expect":null,"value":null}
list | read | GET /v1/kv?prefix=a/
list | READ | GET /v1/kv?prefix=a
list | READ | GET /v1/kv?start=a/1&end=a/2
export | read | GET /v1/export?prefix=a%2F
export | READ | GET /v1/export
watch | read | GET /v1/watch?prefix=a/1
watch | READ | GET /v1/watch?prefix=
delete_prefix | write | DELETE /v1/kv?prefix=a/
delete_prefix | WRITE | DELETE /v1/kv?all=true
import | write | POST /v1/import | {"key":"a/1","value":""}
transact | read | POST /v1/txn | {"if":[{"key":"a/1","exists":true}]}
transact | read | POST /v1/txn | {"if":[{"key":"a/1","value":"1"}]}
transact | read | POST /v1/txn | {"if":[{"key":"a/1","modified":"0.1.1"}]}
transact | lock | POST /v1/txn | {"if":[{"lock":"a/1","token":"1"}]}
transact | lock | POST /v1/txn | {"if":[{"election":"a/1","token":"1"}]}
transact | read | POST /v1/txn | {"else":[{"op":"get","key":"a/1"}]}
transact | write | POST /v1/txn | {"then":[{"op":"put","key":"a/1","value":""}]}
transact | write | POST /v1/txn | {"else":[{"op":"delete","key":"a/1"}]}
transact | write | POST /v1/txn | {"then":[{"op":"delete","prefix":"a/"}]}
transact | WRITE | POST /v1/txn | {"then":[{"op":"delete","prefix":"a"}]}
transact_collections | read | TEST | "kind":"map","name":"map","test":"exists","key":"a/1"
transact_collections | READ | TEST | "kind":"map","name":"map","test":"size_less","size":1
transact_collections | READ | TEST | "kind":"cell","name":"cell","test":"equals","value":1
transact_collections | lock | TEST | "kind":"lock","name":"a/1","test":"held","token":"1"
watch_collections | read | PART | "kind":"map","name":"map","prefix":"a/"
watch_collections | READ | PART | "kind":"set","name":"set","prefix":"a"
watch_collections | READ | PART | "kind":"cell","name":"cell"
import_collections | write | LINE | "kind":"set","name":"set","op":"insert","key":"a/1"
import_collections | WRITE | LINE | "kind":"set","name":"set","op":"restore"
import_collections | WRITE | LINE | "kind":"queue","name":"queue","op":"skip_to","id":9
export_collections | admin | GET /v1/collections/export
batch | | POST /v1/batch
list_collections | | GET /v1/collections
send_outbox | | POST /v1/outbox | {"device":"ZEROS","acknowledged":0,"chain":"ZEROS"}
call_procedure | call | POST /v1/procedures/a?no=1
list_procedures | admin | GET /v1/procedures
list_failed_jobs | admin | GET /v1/jobs?no=1
retry_jobs | admin | POST /v1/jobs/retry?no=1
discard_jobs | admin | POST /v1/jobs/discard?no=1
resume_schedule | admin | POST /v1/jobs/resume?no=1
move_jobs | admin | POST /v1/jobs/move?no=1
drop_jobs | admin | POST /v1/jobs/drop?no=1
refuse_calls | admin | POST /v1/jobs/refuse?no=1
end_sessions | admin | DELETE /v1/access/sessions/nobody?no=1
list_devices | admin | GET /v1/devices
retire_devices | admin | DELETE /v1/devices?before=0
register_client | | POST /v1/clients
acknowledge_responses | | POST /v1/clients/a/b?no=1
release_client | | DELETE /v1/clients/a/b?no=1
grant_lease | lease | POST /v1/leases?ttl=1h
get_lease | lease | GET /v1/leases/LEASE
keep_alive | lease | POST /v1/leases/LEASE/keep-alive
list_leases | admin | GET /v1/leases
acquire_lock | lock | POST /v1/locks/a/1?lease=LEASE
get_lock | lock | GET /v1/locks/a/1
release_lock | lock | DELETE /v1/locks/a/1?lease=LEASE
list_locks | LOCK | GET /v1/locks
campaign | lock | POST /v1/elections/a/1?lease=LEASE
observe | lock | GET /v1/elections/a/1
resign | lock | DELETE /v1/elections/a/1?lease=LEASE
list_elections | LOCK | GET /v1/elections
revoke_lease | lease | DELETE /v1/leases/LEASE
get_status | | GET /v1/status
list_members | | GET /v1/members
list_addresses | | GET /v1/addresses
get_catch_up | | GET /v1/catch-up
get_self | | GET /v1/access/self
get_openapi | | HEAD /v1/openapi.json
healthz | | GET /healthz
readyz | | GET /readyz
"#;

/// The operations on collections that need only the right to write.
const BLIND: &str = "create drop remove_prefix push truncate ack nack map_insert map_remove \
    map_clear set_insert set_remove set_clear list_insert list_clear priority_queue_clear \
    queue_clear";

/// A token that has `rights` for `prefix`.
struct Holder {
    rights: &'static str,
    prefix: &'static str,
    client: Client,
    lease: String,
}

impl Holder {
    async fn create(peer: &Peer, rights: &'static str, prefix: &'static str) -> Self {
        let each = |grant: fn(&str, &str) -> Grant| {
            Vec::from_iter(COLLECTIONS.split(' ').map(|name| grant(name, prefix)))
        };
        let grants = rights.split(' ').flat_map(|right| match right {
            "read" => each(read),
            "write" => each(write),
            "lock" => vec![lock(prefix)],
            "call" => vec![Grant::Call {
                prefix: "a".to_owned(),
            }],
            "admin" => vec![Grant::Admin],
            _ => vec![read("other", ""), write("other", "")],
        });
        let name = format!("{rights}{prefix}").replace([' ', '/'], "");
        let client = peer.token(&name, grants.collect()).await;
        let lease = client.ask("POST /v1/leases?ttl=1h", "").await.json();
        let lease = lease["lease"].as_str().unwrap_or("0123456789abcdef");
        Self {
            rights,
            prefix,
            lease: lease.to_owned(),
            client,
        }
    }

    fn has(&self, right: &str) -> bool {
        let covers = self.prefix.is_empty() || (self.prefix == "a/" && right > "Z");
        self.rights == "admin"
            || (right == "lease" && !matches!(self.rights, "read" | "call"))
            || (covers && self.rights.contains(&right.to_lowercase()))
    }

    async fn check(&self, rights: &str, line: &str, body: &str) {
        let (line, body) = match line {
            "TEST" => (TRANSACTION, format!(r#"{{"if":[{{{body}}}]}}"#)),
            "PART" => (WATCH, format!(r#"{{"parts":[{{{body}}}]}}"#)),
            "LINE" => (IMPORT, format!(r#"{{"format":"json",{body}}}"#)),
            _ => (line, body.replace("ZEROS", &"0".repeat(32))),
        };
        let [line, body] = [line, &body].map(|it| it.replace("LEASE", &self.lease));
        let condition = Vec::from_iter(body.starts_with("if-").then_some((&*body, "*")));
        let reply = self.client.send(&line, &condition, &body).await;
        let (holder, prefix) = (self.rights, self.prefix);
        let context = format!("{holder} {prefix:?}: {line} {body}: {}", reply.text);
        if rights.split_whitespace().all(|right| self.has(right)) {
            let is_served = matches!(reply.status, 200 | 404 | 409 | 412);
            assert!(is_served || reply.text.contains("\\\"no\\\""), "{context}");
        } else {
            assert_eq!(reply.status, 403, "{context}");
            let is_named = reply.text.contains("lacks the right");
            assert!(is_named || line.starts_with("HEAD"), "{context}");
        }
    }
}

const WATCH: &str = "POST /v1/collections/watch";
const TRANSACTION: &str = "POST /v1/collections/transaction";
const IMPORT: &str = "POST /v1/collections/import";

/// Returns the rights and the requests of one operation of the table: alone, and in a transaction.
fn collection_requests(path: &str, method: &str, described: &Value) -> Vec<[String; 3]> {
    let [kind, _, op] = path.split('/').skip(3).collect::<Vec<_>>()[..] else {
        panic!("{path}");
    };
    let schema = &described["requestBody"]["content"]["application/json"]["schema"];
    let mut parameters = described["parameters"].as_array().unwrap().iter();
    let parameters = Vec::from_iter(parameters.by_ref().map(|it| text(&it["name"])));
    let takes = |name: &String| parameters.contains(name) || schema["properties"][name].is_object();
    let mut arguments = json!({
        "key": "a/1", "prefix": "a/", "priority": 1, "value": 1, "index": 0, "id": 1, "size": 1,
        "delta": 1,
    });
    match op {
        "claim" => arguments["ttl"] = json!("1h"),
        _ => arguments["lease"] = json!("LEASE"),
    }
    let arguments = arguments.as_object().unwrap().clone().into_iter();
    let mut arguments = Map::from_iter(arguments.filter(|(name, _)| takes(name)));
    let is_blind = |it: &str| it == op || it == format!("{kind}_{op}");
    let rights = match method {
        "GET" => "read",
        _ if BLIND.split(' ').any(is_blind) => "write",
        _ => "read write",
    };
    let listed = Vec::from_iter(rights.split(' '));
    assert_eq!(described["x-rights"], json!(listed), "{path}");
    let has_key = arguments.contains_key("key") || arguments.contains_key("prefix");
    let rights = match has_key && matches!(kind, "map" | "set") {
        true => rights.to_owned(),
        false => rights.to_uppercase(),
    };
    let mut line = format!("{method} {}", path.replace("{name}", kind));
    let mut body = json!(arguments).to_string();
    if method == "GET" {
        let pairs = arguments.iter().map(|(name, it)| format!("{name}={it}"));
        line += &format!("?{}", Vec::from_iter(pairs).join("&").replace('"', ""));
        body.clear();
    }
    let mut requests = vec![[rights.clone(), line, body]];
    if !matches!(op, "watch" | "list" | "available") {
        let names = [("kind", kind), ("name", kind), ("op", op)];
        arguments.extend(names.map(|(name, it)| (name.to_owned(), json!(it))));
        let body = json!({ "else": [arguments] }).to_string();
        requests.push([rights, TRANSACTION.to_owned(), body]);
    }
    requests
}

#[tokio::test]
#[ignore = "slow"]
async fn every_route_needs_exactly_its_rights() {
    let (_cluster, peer) = alone().await;
    let rows = ROUTES.trim().lines().map(|row| {
        let mut cells = row.split('|').map(|it| it.trim().to_owned());
        let id = cells.next().unwrap();
        (id, [(); 3].map(|()| cells.next().unwrap_or_default()))
    });
    let (mut listed, rows): (BTreeSet<_>, Vec<_>) = rows.unzip();
    let api = peer.client(Some(ADMIN));
    let api = api.ok("GET /v1/openapi.json", "").await;
    let mut requests = Vec::new();
    for (path, methods) in api["paths"].as_object().unwrap() {
        for (method, described) in methods.as_object().unwrap() {
            let method = method.to_uppercase();
            if described["x-rights"].is_array() {
                requests.extend(collection_requests(path, &method, described));
            } else if !listed.remove(&text(&described["operationId"])) {
                // Every route that the table leaves out is the administrator's.
                let line = format!("{method} {}?no=1", path.replace(['{', '}'], ""));
                requests.push(["admin".to_owned(), line, String::new()]);
            }
        }
    }
    assert_eq!(listed, BTreeSet::new());
    requests.extend(rows);
    let scoped = ["read", "write", "read write", "lock"].into_iter();
    let scoped = scoped.flat_map(|rights| ["", "a/"].map(|prefix| (rights, prefix)));
    let others = [
        ("read write lock", "b/"),
        ("other", ""),
        ("call", ""),
        ("admin", ""),
    ];
    for (rights, prefix) in scoped.chain(others) {
        let holder = Holder::create(&peer, rights, prefix).await;
        for [rights, line, body] in &requests {
            holder.check(rights, line, body).await;
        }
    }
    for [_, line, _] in requests.iter().filter(|it| it[1].contains("/v1/")) {
        let reply = peer.client(None).ask(line, "").await;
        assert_eq!(reply.status, 401, "{line}");
    }
}

#[tokio::test]
async fn a_refusal_names_the_missing_right_and_changes_nothing() {
    let (_cluster, peer) = alone().await;
    let ci = vec![read("kv", "config/"), write("kv", "builds/")];
    let ci = peer.token("ci", ci).await;
    let cas = r#"{"expect":null,"value":""}"#;
    let reply = ci.ask("POST /v1/kv/builds/1/cas", cas).await;
    assert_eq!(
        reply.refused(403, "missing_right"),
        r#"the token "ci" lacks the right read on "builds/1" in "kv""#
    );
    let lines = "{\"key\":\"builds/1\",\"value\":\"\"}\n{\"key\":\"config/1\",\"value\":\"\"}";
    let reply = ci.ask("POST /v1/import", lines).await;
    assert!(reply.refused(403, "missing_right").starts_with("line 2: "));
    let all = peer.client(Some(ADMIN)).ok("GET /v1/kv", "").await;
    assert_eq!(all["items"], json!([]));

    let own = ci.ok("GET /v1/access/self", "").await;
    let grant = json!({ "right": "read", "collection": "kv", "prefix": "config/" });
    assert_eq!(
        (&own["principal"], &own["admin"]),
        (&json!("ci"), &json!(false))
    );
    assert_eq!(own["grants"][0], grant);
}
