//! No response shows a key or a value outside the grant.

use data_encoding::{BASE64, BASE64URL_NOPAD};
use quorate::KeyRange;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::json;

use crate::peer::{ADMIN, Client, Peer, Reply, alone, lock, read, text, write};

/// The value of everything that the token may not read.
const SECRET: &str = "secret-value";

/// Keys around the granted prefixes that no request names.
const HIDDEN: [&str; 4] = ["0hidden", "a.hidden", "a0hidden", "zhidden"];

/// The token may read and write `a/`, and only write `w/`.
const KEYS: [&str; 9] = ["a/1", "a/1", "a/", "w/1", "w/1", "b/1", "a", "z", ""];

/// Each `K` becomes a key, and each `C` a collection.
const REQUESTS: &str = r#"
GET /v1/kv/K
PUT /v1/kv/K own
PUT /v1/kv/K?ttl=1h own
DELETE /v1/kv/K
POST /v1/kv/K/cas {"expect":"","value":""}
GET /v1/kv?prefix=K&start=K&limit=1&metadata
GET /v1/kv?prefix=K&start=K&end=K&limit=1&reverse
GET /v1/kv?prefix=a/&prefix=K
GET /v1/export?prefix=K
POST /v1/txn {"then":[{"op":"get","key":"K"}]}
POST /v1/txn {"then":[{"op":"put","key":"K","value":"own"}]}
POST /v1/txn {"if":[{"key":"K","exists":false}],"else":[{"op":"get","key":"K"}]}
POST /v1/txn {"then":[{"op":"delete","key":"K"},{"op":"get","key":"K"}]}
GET /v1/collections?limit=1&start=K
GET /v1/collections/map/C/get?key=K
GET /v1/collections/map/C/list?prefix=K&limit=1
GET /v1/collections/map/C/list?prefix=K&limit=1&reverse=true&start=eno
GET /v1/collections/map/C/list?prefix=K&limit=1&start=AA
POST /v1/collections/map/C/insert {"key":"K","value":"own","ttl":"1h"}
POST /v1/collections/map/C/insert_if_absent {"key":"K","value":"own"}
POST /v1/collections/map/C/compare_exchange {"key":"K","expect":"other"}
POST /v1/collections/cell/cell/set {"value":"own"}
POST /v1/collections/cell/cell/clear
POST /v1/collections/once/once/set {"value":"own"}
POST /v1/collections/list/list/set {"index":0,"value":"own"}
POST /v1/collections/list/list/pop
POST /v1/collections/list/own/pop?missing=empty
POST /v1/collections/list/own/pop?missing=empty
POST /v1/collections/transaction {"then":[{"kind":"map","name":"C","op":"get","key":"K"}]}
GET /v1/collections/export
GET /v1/locks/K
GET /v1/locks
GET /v1/status
GET /v1/members
"#;

async fn fill(admin: &Client) {
    let mut steps = vec![
        json!({ "kind": "cell", "name": "cell", "op": "set", "value": SECRET }),
        json!({ "kind": "once", "name": "once", "op": "set", "value": SECRET }),
        json!({ "kind": "list", "name": "list", "op": "push", "value": SECRET }),
        json!({ "kind": "list", "name": "list", "op": "set", "index": 0, "value": SECRET }),
    ];
    for name in ["kv", "map", "zhidden"] {
        for key in HIDDEN.into_iter().chain(["a/1", "a/2", "w/1", "b/1", "a"]) {
            let is_readable = key.starts_with("a/") && name != "zhidden";
            let value = if is_readable { "own" } else { SECRET };
            let op = "insert";
            steps.push(json!({"kind": "map", "name": name, "op": op, "key": key, "value": value}));
        }
    }
    let body = json!({ "then": steps }).to_string();
    admin.ok("POST /v1/collections/transaction", &body).await;
}

async fn scoped(peer: &Peer) -> Client {
    let maps = ["kv", "map"].map(|it| [read(it, "a/"), read(it, "a/1"), write(it, "a/")]);
    let mut grants = maps.concat();
    grants.extend(["kv", "map"].map(|it| write(it, "w/")));
    grants.extend(["cell", "once", "list", "own"].map(|it| write(it, "")));
    grants.extend([read("own", ""), lock("a/")]);
    peer.token("scoped", grants).await
}

#[track_caller]
fn assert_discreet(reply: &Reply, context: &str) {
    for marker in HIDDEN.into_iter().chain([SECRET]) {
        let encoded = [BASE64, BASE64URL_NOPAD].map(|it| it.encode(marker.as_bytes()));
        for form in [marker, &encoded[0], &encoded[1]] {
            assert!(!reply.text.contains(form), "{context}: {}", reply.text);
        }
    }
}

async fn watches(client: &Client) -> [Reply; 2] {
    let events = [("quorate-events", "delete_range")];
    let keys = client.open("GET /v1/watch?prefix=a/", &events, "").await;
    let line = "GET /v1/collections/map/kv/watch?prefix=a/";
    [keys, client.open(line, &[], "").await]
}

#[tokio::test]
#[ignore = "slow"]
async fn no_sequence_of_requests_reveals_what_the_token_may_not_read() {
    let (_cluster, peer) = alone().await;
    let (admin, client) = (peer.client(Some(ADMIN)), scoped(&peer).await);
    let (watches, mut served) = (watches(&client).await, 0);
    let templates = Vec::from_iter(REQUESTS.trim().lines());
    for seed in 0..60 {
        let mut random = StdRng::seed_from_u64(seed);
        fill(&admin).await;
        let id = text(&client.ok("POST /v1/clients", "").await["client"]);
        let mut history = format!("seed {seed}");
        for _ in 0..25 {
            let template = templates.choose(&mut random).unwrap().chars();
            let request = String::from_iter(template.map(|letter| match letter {
                'K' => KEYS.choose(&mut random).unwrap().to_string(),
                'C' => ["kv", "map"].choose(&mut random).unwrap().to_string(),
                other => other.to_string(),
            }));
            let mut words = request.split(' ');
            let [method, path, body] = [(); 3].map(|()| words.next().unwrap_or_default());
            // Few sequence numbers make writes receive the stored outcomes of other writes.
            let key = format!("{id}/{}/1", random.random_range(1..=5));
            history += &format!("\n{request} {key}");
            let line = format!("{method} {path}");
            let reply = client.send(&line, &[("quorate-request", &key)], body).await;
            assert_discreet(&reply, &history);
            served += usize::from(reply.status == 200);
        }
    }
    assert!(served > 300, "{served}");
    admin.ok("PUT /v1/kv/a/last", "").await;
    for mut watch in watches {
        watch.read_until("a/last").await;
        assert_discreet(&watch, "watch");
    }
}

#[tokio::test]
async fn sizes_and_removed_ranges_stay_within_the_grant() {
    let (_cluster, peer) = alone().await;
    let (admin, client) = (peer.client(Some(ADMIN)), scoped(&peer).await);
    fill(&admin).await;
    let page = client.ok("GET /v1/collections", "").await;
    let sizes = page["collections"].as_array().unwrap().iter();
    let sizes = Vec::from_iter(sizes.map(|it| format!("{} {}", text(&it["name"]), it["size"])));
    assert_eq!(sizes, ["kv 2", "map 2"]);

    let kv = peer.handles.group.map::<String, String>("kv");
    for batch in 0..5 {
        let items = (0..1_000).map(|it| (format!("b/{batch}/{it}"), String::new()));
        kv.insert_many(items).await.unwrap();
    }
    let [mut keys, mut items] = watches(&client).await;
    let [mut whole, _] = watches(&admin).await;
    let range = KeyRange::all().start_at("0hidden").less_than("zhidden");
    kv.remove_range(&range).await.unwrap();
    keys.read_until(r#"{"start":"a/","end":"a0","count":0}"#)
        .await;
    items.read_until("remove_range").await;
    assert_discreet(&items, "watch");
    assert!(items.text.contains(r#""size":0"#), "{}", items.text);
    whole
        .read_until(r#"{"start":"0hidden","end":"zhidden","count":5008}"#)
        .await;
}
