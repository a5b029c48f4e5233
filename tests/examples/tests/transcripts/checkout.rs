//! Runs the program against a peer in this process, and compares its screens with the README.

use quorate::prelude::*;
use quorate_http::Server;
use quorate_tests::{
    terminal::{Terminal, meeting_place},
    transcript::transcripts,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_run_sells_one_apple_through_the_peer_that_answers() {
    let net = Network::builder("shop")
        .without_rendezvous()
        .build()
        .await
        .unwrap();
    let group = net.group(GroupKey::named("kv")).bootstrap(Bootstrap::Alone);
    let group = group.open().await.unwrap();
    let server = Server::builder().bind().await.unwrap().serve(&net, &group);
    // This port accepts connections and never answers.
    let silent = Server::builder().bind().await.unwrap();
    let silent_address = silent.local_addr().to_string();

    let (place, shown) = (
        meeting_place(),
        transcripts(include_str!("../../../../examples/checkout/README.md")),
    );
    assert_eq!(shown.len(), 2);
    for shown in &shown {
        let arguments = shown.arguments_of("-p checkout").into_iter();
        let arguments = Vec::from_iter(arguments.map(|address| match address {
            "127.0.0.1:8080" => server.url(),
            _ => &silent_address,
        }));
        Terminal::start(&crate::program("checkout"), &arguments, place.path()).ends_as(shown);
    }
    net.close().await;
}
