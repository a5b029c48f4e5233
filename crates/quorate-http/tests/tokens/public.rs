//! What a server offers to web pages: files, public routes and any origin.

use quorate::testing::Cluster;
use quorate_http::{Builder, Server};
use serde_json::json;

use crate::peer::{ADMIN, Peer};

const FOREIGN: [(&str, &str); 1] = [("origin", "https://page.example")];

async fn serve(cluster: &Cluster, builder: Builder) -> Peer {
    let listener = builder.token(ADMIN).bind().await.unwrap();
    let listener = listener
        .with_file("/", "text/html", "<p>")
        .with_public_route("/double", async |number: u8, client| {
            Ok((number.checked_mul(2).ok_or("too large")?, client))
        });
    let handles = cluster.peer(0).clone();
    Peer {
        address: listener.local_addr(),
        server: listener.serve(&handles.net, &handles.group),
        handles,
    }
}

#[tokio::test]
async fn only_the_programs_own_paths_need_no_token() {
    let cluster = Cluster::memory(1).await.unwrap();
    let peer = serve(&cluster, Server::builder().trust_proxy("127.0.0.1")).await;
    let visitor = peer.client(None);
    let page = visitor.ask("GET /?from=link", "").await;
    assert_eq!(page.text, "<p>");
    assert_eq!(page.headers["content-type"], "text/html");
    assert!(!page.headers.contains_key("quorate-cursor"));

    let proxied = [("x-forwarded-for", "192.0.2.7")];
    let doubled = visitor.send("POST /double", &proxied, "4").await;
    assert_eq!(doubled.json(), json!([8, "192.0.2.7"]));
    let refused = visitor.ask("POST /double", "200").await;
    assert_eq!(refused.refused(409, "refused"), "too large");
    for (line, body, status) in [
        ("POST /double", "{}", 400),
        ("POST /double", &" ".repeat(16_385), 413),
        ("GET /double", "", 405),
        ("POST /", "", 405),
        ("GET /other", "", 401),
        ("GET /v1/status", "", 401),
    ] {
        assert_eq!(visitor.ask(line, body).await.status, status, "{line}");
    }
    let foreign = visitor.send("POST /double", &FOREIGN, "4").await;
    foreign.refused(403, "forbidden");
}

#[tokio::test]
async fn any_origin_still_needs_a_token() {
    let open = Server::builder().allow_origin("*").bind().await;
    assert!(open.unwrap_err().to_string().contains("token"));
    let cluster = Cluster::memory(1).await.unwrap();
    let peer = serve(&cluster, Server::builder().allow_origin("*")).await;
    for (token, status) in [(None, 401), (Some(ADMIN), 200)] {
        let reply = peer.client(token).send("GET /v1/kv", &FOREIGN, "").await;
        assert_eq!(reply.status, status);
        assert_eq!(reply.headers["access-control-allow-origin"], FOREIGN[0].1);
    }
}

#[tokio::test]
#[should_panic(expected = "the server itself uses /v1")]
async fn a_file_cannot_replace_a_route_of_the_api() {
    let listener = Server::builder().bind().await.unwrap();
    drop(listener.with_file("/v1/status", "text/plain", ""));
}
