//! Listings whose collection changes between their pages.

use std::net::SocketAddr;

use quorate_client::{Client, collections::End};
use quorate_tests::{Request, World};
use serde_json::json;

use super::{PATIENCE, client, mock::Mock};

/// Forwards what is under the path `/Db`, and sends `write` before each page but the first. The
/// peer lacks the snapshot for the first `losses` such pages.
fn interfering(peer: SocketAddr, mut losses: usize, write: Request) -> String {
    let mock = Mock::start(move |request| {
        let mut path = request.path.strip_prefix("/Db").unwrap().to_owned();
        if path.contains("&snapshot=") {
            assert_eq!(write.send(peer).unwrap().status, 200);
            if losses > 0 {
                (losses, path) = (losses - 1, path.replace("&snapshot=", "&snapshot=0"));
            }
        }
        request.forward(&path, peer)
    });
    format!("http://{}/Db/", mock.http)
}

fn client_of(address: String) -> Client {
    let builder = Client::builder().addresses([address]);
    builder.timeout(PATIENCE).build().unwrap()
}

#[tokio::test]
async fn a_listing_and_a_watch_from_its_cursor_give_exactly_the_list() {
    let world = World::new();
    let peer = world.alone();
    let direct = client([peer.http], PATIENCE).list::<String>("l");
    // Each value makes a page of its own.
    let large = ["a", "b"].map(|it| it.repeat(600_000));
    let push = json!({"value": "new", "end": "front"});
    let push = || Request::post("/v1/collections/list/l/push?timeout_ms=60000", &push);
    for losses in [0, 1] {
        direct.clear().await.unwrap();
        for value in &large {
            direct.push(End::Back, value).await.unwrap();
        }
        let client = client_of(interfering(peer.http, losses, push()));
        let listing = client.list::<String>("l").items().await.unwrap();
        // A listing that starts again includes the first push.
        assert_eq!(listing.items.len(), 2 + losses);
        assert!(listing.items[losses..] == large && listing.is_exact);
        let mut watch = direct.watch_after(&listing.cursor).await.unwrap();
        assert_eq!(watch.next().await.unwrap()[0].value.as_deref(), Some("new"));
        assert_eq!(direct.size().await.unwrap(), 3 + losses as u64);
    }
}

#[tokio::test]
async fn the_pages_of_keys_share_a_state_or_the_command_warns() {
    let world = World::new();
    let peer = world.alone();
    let kv = client([peer.http], PATIENCE).kv();
    for key in ["a", "b"] {
        kv.put(key, vec![0; 600_000]).await.unwrap();
    }
    let put = || Request::put("/v1/kv/c?timeout_ms=60000", "");
    let listed = client_of(interfering(peer.http, 0, put())).kv();
    assert_eq!(listed.list("").await.unwrap().entries().len(), 2);
    // Behind a load balancer that changes the peer for each page, the listing still ends.
    let balanced = client_of(interfering(peer.http, usize::MAX, put())).kv();
    let listing = balanced.list("").await.unwrap();
    assert_eq!((listing.entries().len(), listing.is_exact()), (3, false));
    for losses in [0, 1] {
        kv.delete("c").await.unwrap();
        let http = interfering(peer.http, losses, put());
        let ran = world.run(&["list", "-o=jsonl", "--http", &http, "--timeout-ms=60s"]);
        let ran = ran.code(0);
        assert_eq!(ran.out.lines().count(), 2 + losses);
        assert_eq!(ran.err.contains("later writes"), losses == 1, "{}", ran.err);
    }
    let unknown = Request::get("/v1/kv?snapshot=0").send(peer.http);
    assert_eq!(unknown.unwrap().error(410), "gone");
}
