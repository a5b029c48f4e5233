//! The tag that tells a client whether its rows have this peer's types.

use quorate::{Cbor, Map, Named, testing::Cluster};
use quorate_http::Server;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::peer::{Peer, text};

#[derive(Serialize, Deserialize)]
struct Old {
    title: String,
}

#[derive(Serialize, Deserialize)]
struct New {
    title: String,
    #[serde(default)]
    done: bool,
}

#[tokio::test]
async fn reads_and_watches_name_the_representation_of_their_peer() {
    const OLD: Named<Map<String, Cbor<Old>>> = Named::new("tasks");
    const NEW: Named<Map<String, Cbor<New>>> = Named::new("tasks");
    let cluster = Cluster::memory(1).await.unwrap();
    let builder = Server::builder;
    let mut tags = Vec::new();
    for builder in [
        builder().expose(OLD),
        builder().expose(OLD),
        builder().expose(NEW),
        builder(),
    ] {
        let peer = Peer::serve(&cluster, 0, builder).await;
        let client = peer.client(None);
        let page = client
            .ok("GET /v1/collections/map/tasks/list?missing=empty", "")
            .await;
        let tag = page.get("representation").map_or("stored".to_owned(), text);
        let single = client.ask("GET /v1/collections/map/tasks/watch", "").await;
        assert_eq!(single.headers["quorate-representation"], tag);
        let parts = ["other", "tasks"].map(|name| json!({"kind": "map", "name": name}));
        let body = json!({ "parts": parts }).to_string();
        let both = client.ask("POST /v1/collections/watch", &body).await;
        assert_eq!(
            both.headers["quorate-representation"],
            format!("stored, {tag}")
        );
        tags.push(tag);
    }
    assert!(tags[0] == tags[1] && tags[1] != tags[2], "{tags:?}");
    assert_eq!(tags.iter().position(|tag| tag == "stored"), Some(3));
}
