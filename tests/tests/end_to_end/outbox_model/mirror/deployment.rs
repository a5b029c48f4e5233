//! Mirrors and watches across deployments that change a collection's type.

use quorate::{Cbor, Map, Named};
use quorate_client::{ErrorKind, offline::Mirror};
use quorate_http::Server;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::rig::{EVERYTHING, MAP, Rig};
use crate::common::{eventually, soon};

#[derive(Serialize, Deserialize)]
struct Old {
    count: u8,
}

#[derive(Serialize, Deserialize)]
struct New {
    count: u8,
    #[serde(default)]
    sold: u8,
}

const OLD: Named<Map<String, Cbor<Old>>> = Named::new(MAP);
const NEW: Named<Map<String, Cbor<New>>> = Named::new(MAP);

async fn shows(mirror: &Mirror<Value>, wanted: &Value) {
    eventually(async || {
        let item = mirror.stored().ok()?.get("a").unwrap()?;
        (item.value == *wanted).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_mirror_follows_a_deployment_and_a_rollback_and_keeps_its_outbox() {
    let rig = Rig::start().await;
    let (old, new) = (json!({"count": 1}), json!({"count": 1, "sold": 0}));
    let _first = rig.deploy(Server::builder().expose(OLD)).await;
    let map = rig.client().map::<Value>(MAP);
    map.insert("a", &old).await.unwrap();
    let offline = rig.open().await;
    shows(&map.mirror(&offline).await.unwrap(), &old).await;
    rig.block(EVERYTHING);
    let write = rig.admin.transaction().then(map.insert("b", &old));
    let id = offline.outbox().push("b", &write).await.unwrap();
    offline.close().await;

    let _second = rig.deploy(Server::builder().expose(NEW)).await;
    rig.block(None);
    let offline = rig.open().await;
    let mirror = map.mirror(&offline).await.unwrap();
    soon(offline.outbox().wait(id)).await.unwrap();
    soon(mirror.sync()).await.unwrap();
    let items = mirror.stored().unwrap().items().unwrap();
    assert_eq!(Vec::from_iter(items.iter().map(|it| &it.value)), [&new; 2]);

    let _third = rig.deploy(Server::builder().expose(OLD)).await;
    shows(&mirror, &old).await;
}

#[tokio::test]
async fn a_deployment_of_the_same_types_reloads_nothing() {
    let rig = Rig::start().await;
    let counts = || Server::builder().expose(Named::<Map<String, i64>>::new(MAP));
    let _first = rig.deploy(counts()).await;
    rig.fill("k", 1_100).await;
    let (_offline, mirror) = rig.open_map().await;
    soon(mirror.sync()).await.unwrap();
    assert!(rig.has_read_second_page());
    let _second = rig.deploy(counts()).await;
    rig.block(None);
    rig.group
        .map::<String, i64>(MAP)
        .insert("a".to_owned(), 1)
        .await
        .unwrap();
    eventually(async || mirror.stored().unwrap().get("a").unwrap()).await;
    assert!(!rig.has_read_second_page());
}

#[tokio::test]
async fn a_watch_resumes_only_at_a_peer_with_the_same_types() {
    let rig = Rig::start().await;
    let _first = rig.deploy(Server::builder().expose(OLD)).await;
    let map = rig.client().map::<Value>(MAP);
    let mut watch = map.watch().await.unwrap();
    let _second = rig.deploy(Server::builder().expose(OLD)).await;
    map.insert("a", &json!({"count": 1})).await.unwrap();
    assert_eq!(soon(watch.next()).await.unwrap().len(), 1);

    let _third = rig.deploy(Server::builder().expose(NEW)).await;
    let error = soon(watch.next()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::CursorExpired);
    assert!(error.to_string().contains("other types"), "{error}");
    let resumed = map.watch_after(watch.cursor()).await.unwrap();
    assert_ne!(resumed.representation(), watch.representation());
}
