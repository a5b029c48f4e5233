//! The programs that use the HTTP API directly.

use std::collections::BTreeSet;

use quorate_client::{Client, ErrorKind, Transaction};
use quorate_testkit::Result;

use super::{App, Told};
use crate::common::{client, until};

/// Returns the write with this key.
pub(super) fn write(client: &Client, key: &str) -> Transaction {
    let insert = client.map::<String>("writes").insert(key, &String::new());
    let add = client.counter("total").add(1);
    client.transaction().then(insert).then(add)
}

pub(super) async fn shop(app: App) -> Result {
    let writer = client(&app.host, &app.token("writer").await);
    let guest = client(&app.host, &app.token("guest").await);
    tokio::join!(
        writes(&app, &writer, false),
        writes(&app, &guest, true),
        reads(&app, &writer),
        jobs(&app, &writer),
    );
    app.settle().await
}

async fn writes(app: &App, client: &Client, is_guest: bool) {
    while app.is_busy() {
        let (key, is_revoked) = (app.begin(), is_guest && app.ledger.borrow().is_revoked);
        let told = match write(client, &key).commit().await {
            Ok(_) => Told::Applied,
            Err(error) if error.kind() == ErrorKind::OutcomeUnknown => Told::Nothing,
            Err(_) => Told::NotApplied,
        };
        assert!(
            !is_revoked || told != Told::Applied,
            "a revoked token wrote"
        );
        app.tell(&key, if is_revoked { Told::NotApplied } else { told });
        app.rest(400).await;
    }
}

/// Checks that a read has every write that was acknowledged before it began.
async fn reads(app: &App, client: &Client) {
    let mut last = 0;
    while app.is_busy() {
        let least = app.count(|it| it == Told::Applied).max(last);
        if let Ok(total) = client.counter("total").get().await {
            assert!(total >= least, "a read gave {total} after {least}");
            last = total;
        }
        app.rest(400).await;
    }
}

async fn jobs(app: &App, client: &Client) {
    while app.is_busy() {
        let job = app.host.elapsed().as_millis() as u64;
        if client.queue::<u64>("jobs").push(&job).await.is_ok() {
            app.ledger.borrow_mut().jobs.insert(job);
        }
        app.rest(1_000).await;
    }
}

/// Lists the writes and then watches them. Each must arrive once.
pub(super) async fn watcher(app: App) -> Result {
    let writes = client(&app.host, &app.token("reader").await).map::<String>("writes");
    let listing = until(async || writes.items().await.ok()).await;
    let mut watch = until(async || writes.watch_after(&listing.cursor).await.ok()).await;
    let mut seen = BTreeSet::from_iter(listing.items.into_iter().map(|it| it.key));
    app.ledger.borrow_mut().watched.clone_from(&seen);
    loop {
        for key in watch.next().await?.into_iter().filter_map(|it| it.key) {
            assert!(seen.insert(key.clone()), "the watch has repeated {key}");
            app.ledger.borrow_mut().watched.insert(key);
        }
    }
}
