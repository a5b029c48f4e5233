//! The programs of the members: tokens, a worker, a lock, and a reader with an outbox.

use std::sync::atomic::{AtomicBool, Ordering};

use quorate::{
    Cbor,
    access::Grant,
    outbox::{Outbox, WriteState},
    prelude::*,
};
use quorate_testkit::Result;

use super::{App, Told};
use crate::common::{Peer, secs, until};

pub(super) async fn voter(app: App) -> Result {
    let peer = Peer::start(&app.host).await?;
    let group = peer.group.clone();
    let tasks = futures::future::join3(tokens(&app, &group), work(&group), count(&app, &group));
    tokio::select! {
        result = peer.serve() => result,
        _ = tasks => Ok(()),
    }
}

/// Whether any leaf has had a learner as its parent.
pub(super) static WAS_DEEP: AtomicBool = AtomicBool::new(false);

/// A reader that starts early, and so becomes the child of a voter.
pub(super) async fn parent(app: App) -> Result {
    let peer = Peer::with(&app.host, |it| it.reader().bootstrap(Bootstrap::Join)).await?;
    peer.serve().await
}

/// A reader that serves the clients, and joins when the voters have all their children.
pub(super) async fn leaf(app: App) -> Result {
    tokio::time::sleep(secs(3).saturating_sub(app.host.elapsed())).await;
    let options = |it: quorate::GroupBuilder| it.reader().without_children();
    let peer = Peer::with(&app.host, |it| options(it).bootstrap(Bootstrap::Join)).await?;
    let (group, me) = (peer.group.clone(), peer.group.status().peer);
    let is_deep = async || {
        let members = group.members().await.ok()?.members;
        let row = |peer| members.iter().find(|it| it.member.peer == peer);
        (!row(row(me)?.parent?)?.voter).then_some(())
    };
    let note_depth = async {
        until(is_deep).await;
        WAS_DEEP.store(true, Ordering::Relaxed);
        std::future::pending().await
    };
    tokio::select! {
        result = peer.serve() => result,
        result = note_depth => result,
    }
}

/// Creates the tokens, and later revokes the guest's.
async fn tokens(app: &App, group: &Group) {
    let names = ["writes", "total", "jobs", "large"].map(str::to_owned);
    let reads = names.clone().map(|collection| Grant::Read {
        collection,
        prefix: Vec::new(),
    });
    let writes = names.map(|collection| Grant::Write {
        collection,
        prefix: Vec::new(),
    });
    let all = [reads.clone(), writes].concat();
    if app.host.index() != 0 {
        return;
    }
    let json = |name| group.map::<String, Cbor<()>>(name).mark_json();
    let counter = |name| group.counter(name).mark_json();
    let jobs = || group.queue::<Cbor<u64>>("jobs").mark_json();
    let marks = || {
        (
            json("writes"),
            json("finished"),
            counter("total"),
            counter("acks"),
            jobs(),
        )
    };
    until(async || group.atomically(marks()).await.ok()).await;
    for (name, grants) in [("writer", &all[..]), ("guest", &all), ("reader", &reads)] {
        while !app.ledger.borrow().tokens.contains_key(name) {
            // An attempt with an unknown outcome may have taken its name.
            let unique = format!("{name}-{}", app.host.elapsed().as_millis());
            if let Ok(token) = group
                .access()
                .create_token(&unique, grants.to_vec(), None)
                .await
            {
                app.ledger.borrow_mut().tokens.insert(name, token.text);
            }
            app.rest(100).await;
        }
    }
    app.rest(20_000).await;
    let guest = app.token("guest").await;
    let name = until(async || group.access().authenticate(&guest).ok())
        .await
        .name;
    until(async || group.access().revoke_token(&name).await.ok()).await;
    app.ledger.borrow_mut().is_revoked = true;
}

/// Finishes jobs.
async fn work(group: &Group) {
    let (jobs, finished) = (group.queue::<Cbor<u64>>("jobs"), group.map("finished"));
    loop {
        let claim = until(async || jobs.claim(secs(2)).await.ok()).await;
        let result = finished.insert(claim.value().0.to_string(), Cbor(claim.deliveries()));
        let writes = (claim.ack_write(), result, group.counter("acks").add(1));
        drop(group.atomically(writes).await);
    }
}

/// Increments a counter by a read and a write, which only the lock makes safe.
async fn count(app: &App, group: &Group) {
    let (lock, counter) = (
        group.lock("lock").with_ttl(secs(2)),
        group.counter("locked"),
    );
    while app.is_busy() {
        let guard = until(async || lock.lock().await.ok()).await;
        let Ok(value) = counter.get(Read::Linearizable).await else {
            continue;
        };
        app.rest(600).await;
        let fenced = group.transaction().when(guard.is_held());
        let done = fenced.then(counter.set(value + 1)).commit().await;
        if done.is_ok_and(|it| it.outcome.succeeded()) {
            let increments = &mut app.ledger.borrow_mut().increments;
            let other = increments.insert(value + 1, guard.token().as_u128());
            assert_eq!(other, None, "two holders of the lock wrote {}", value + 1);
        }
    }
}

/// Queues writes in a member's outbox.
pub(super) async fn reader(app: App) -> Result {
    let peer = Peer::with(&app.host, |it| it.reader().bootstrap(Bootstrap::Join)).await?;
    let group = peer.group.clone();
    let outbox = group.outbox().await?;
    // The collections exist once the tokens do.
    app.token("writer").await;
    while app.is_busy() {
        drop(push(&app, &group, &outbox).await);
        app.rest(1_000).await;
    }
    push(&app, &group, &outbox)
        .await
        .expect("a push works once the disk has room");
    for write in outbox.writes() {
        let state = outbox.wait(write.id).await?.state;
        assert!(matches!(state, WriteState::Applied { .. }), "{state:?}");
    }
    app.settle().await
}

async fn push(app: &App, group: &Group, outbox: &Outbox) -> Result {
    let key = app.begin();
    let insert = group.map("writes").insert(key.clone(), Cbor(String::new()));
    let write = group.atomically((insert, group.counter("total").add(1)));
    outbox.push(key.clone(), write).await?;
    app.tell(&key, Told::Queued);
    Ok(())
}
