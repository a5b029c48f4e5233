//! A device and its home on simulated hosts, which dial by address instead of by key.

use std::time::Duration;

use quorate::prelude::*;
use quorate_client::Client;
use quorate_testkit::{FaultKind, check};

use super::{LIST, device};

#[test]
fn every_edit_arrives_in_its_order() {
    check(0..3, |sim| {
        sim.host("home", |host| async move {
            let net = Network::builder("list")
                .data_dir(host.dir())
                .build()
                .await?;
            let group = net.group(GroupKey::named(LIST)).bootstrap(Bootstrap::Alone);
            let server = quorate_http::Server::builder().listen(host.address(80));
            let listener = server.token("token").bind().await?;
            let _server = listener.serve(&net, &group.open().await?);
            std::future::pending().await
        });
        sim.random_faults(FaultKind::ALL, Duration::from_secs(15));
        sim.client("phone", |host| async move {
            let client = Client::builder().addresses(host.urls("home", 80));
            let (client, dir) = (client.token("token").build()?, host.dir());
            while device::sync(&client, dir).await.is_err() {}
            // Each edit is refused unless the one before it has been applied.
            for amount in 1..=15 {
                device::edit(&client, dir, &[("milk".to_owned(), amount)]).await?;
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            while device::sync(&client, dir).await.is_err() {}
            assert_eq!(client.map::<u32>(LIST).get("milk").await?, Some(15));
            Ok(())
        });
    });
}
