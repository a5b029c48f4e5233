//! The timers of the client and the server, in simulated time.

use std::time::Duration;

use quorate::access::Grant;
use quorate_client::{Change, Client, Error, ErrorKind, Expiry, collections::ChangeKind};
use quorate_testkit::{Fault, Host, Sim, check};
use tokio::time::{sleep, timeout};

use crate::common::{ADMIN, Peer, client, millis, secs, until};

/// Longer than a test.
const LONG: Duration = secs(600);

fn peers(sim: &mut Sim, count: usize) {
    sim.hosts("peer", count, |host| async move {
        Peer::start(&host).await?.serve().await
    });
}

async fn connected(host: &Host) -> Client {
    let client = client(host, ADMIN);
    until(async || client.kv().put("k", "1").await.ok()).await;
    client
}

#[test]
fn a_lease_renews_itself_and_reports_when_it_cannot() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("app", |host| async move {
            let (client, ttl) = (connected(&host).await, secs(10));
            let (kv, lease) = (client.kv(), client.lease(ttl).await?);
            kv.put_with("leased", "v", lease.expiry()).await?;
            let began = host.elapsed();
            let cursor = kv.put_with("timer", "v", Expiry::ttl(3 * ttl)).await?;
            let changes = kv.watch_after("", &cursor).await?.next().await?;
            assert!(matches!(
                changes[..],
                [Change::Delete { expired: true, .. }]
            ));
            assert!((3 * ttl..4 * ttl).contains(&(host.elapsed() - began)));
            assert!(kv.get("leased").await?.is_some() && !lease.is_lost());

            let other = client.lease(LONG).await?;
            let expiry = other.expiry();
            other.revoke().await?;
            let late = kv.put_with("late", "v", expiry).await.unwrap_err();
            assert_eq!(late.kind(), ErrorKind::Lost, "{late}");

            host.inject(Fault::crash("peer-0"), LONG);
            let loss = timeout(ttl, lease.lost()).await?;
            assert!(loss.to_string().contains("could not be renewed"), "{loss}");
            assert!(lease.is_lost());
            Ok(())
        });
    });
}

/// Handles one job, or gives up on it after two deliveries.
async fn work(client: &Client, send: impl Fn(&str) -> Option<String>) -> Result<(), Error> {
    let (mail, failed) = (client.queue::<String>("mail"), client.queue("mail-failed"));
    let sent = client.map::<String>("mail-sent");
    let job = mail.claim(LONG).await?;
    let letter = job.value()?;
    let record = if job.deliveries() > 2 {
        client.transaction().then(failed.push(&letter))
    } else if let Some(receipt) = send(&letter) {
        let key = job.id().to_string();
        client.transaction().then(sent.insert(&key, &receipt))
    } else {
        return Ok(());
    };
    let finish = record.then(job.ack_op());
    while let Err(error) = finish.clone().commit().await {
        let is_outage = [ErrorKind::Unavailable, ErrorKind::OutcomeUnknown].contains(&error.kind());
        let is_temporary = is_outage || error.code() == Some("quota_exceeded");
        if !is_temporary || job.is_lost() {
            return Err(error);
        }
        sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

#[test]
fn a_failed_job_backs_off_and_ends_in_a_dead_letter_queue() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("app", |host| async move {
            let client = connected(&host).await;
            let mail = client.queue::<String>("mail");
            mail.push(&"bad".to_owned()).await?;
            let mut watch = mail.watch_after(&mail.items().await?.cursor).await?;
            for delay in [0, 1, 2].map(secs) {
                let began = host.elapsed();
                work(&client, |_| None).await?;
                let waited = host.elapsed() - began;
                assert!((delay..delay + secs(1)).contains(&waited), "{waited:?}");
            }
            let mut kinds = Vec::new();
            while kinds.last() != Some(&ChangeKind::Remove) {
                kinds.extend(watch.next().await?.iter().map(|it| it.kind));
            }
            let delays = kinds.iter().filter(|it| **it == ChangeKind::Delay);
            assert_eq!(delays.count(), 2, "{kinds:?}");
            let failed = client.queue::<String>("mail-failed").items().await?;
            assert_eq!(failed.items[0].value, "bad");
            assert_eq!(mail.size().await?, 0);
            Ok(())
        });
    });
}

#[test]
fn a_full_quota_uses_up_no_delivery() {
    check(0..1, |sim| {
        sim.hosts("peer", 1, |host| async move {
            let limited = |group: quorate::GroupBuilder| group.max_state_bytes(100_000);
            let peer = Peer::with(&host, |group| limited(group).bootstrap(host.bootstrap()));
            peer.await?.serve().await
        });
        sim.client("app", |host| async move {
            let client = connected(&host).await;
            let (mail, kv) = (client.queue::<String>("mail"), client.kv());
            mail.push(&"good".to_owned()).await?;
            let mut keys = 0;
            for size in [10_000, 100, 1] {
                while kv.put(format!("fill/{keys}"), vec![0; size]).await.is_ok() {
                    keys += 1;
                }
            }
            // The quota refuses only a receipt that is larger than its job.
            let send = |_: &str| Some("receipt".repeat(100));
            let make_room = async {
                sleep(secs(60)).await;
                assert_eq!(mail.items().await?.items[0].deliveries, 1);
                kv.delete_prefix("fill/").await
            };
            tokio::try_join!(work(&client, send), make_room)?;
            assert_eq!(client.map::<String>("mail-sent").size().await?, 1);
            assert_eq!(mail.size().await?, 0);
            Ok(())
        });
    });
}

/// Repeats a call with a timeout that is shorter than any choice of a peer beside a hung one.
async fn hastily<T>(mut call: impl AsyncFnMut() -> Result<T, Error>) -> T {
    let attempt = async || timeout(millis(200), call()).await.ok();
    // A watch allows 15 s of silence, and then 5 s for bytes that wait in its socket.
    let repeated = timeout(secs(22), until(attempt)).await;
    repeated
        .expect("the client stays at the hung peer")
        .unwrap()
}

#[test]
fn a_caller_that_drops_its_calls_leaves_a_hung_peer() {
    check(0..1, |sim| {
        peers(sim, 3);
        sim.client("app", |host| async move {
            // The client is at one of the peers, and each of them hangs in turn.
            for peer in ["peer-0", "peer-1", "peer-2"] {
                let kv = connected(&host).await.kv();
                let cursor = kv.put("k", "1").await?;
                let mut watch = kv.watch_after("", &cursor).await?;
                host.inject(Fault::cut(peer, "app"), secs(70));
                sleep(millis(10)).await;
                assert!(hastily(async || kv.get("k").await).await.is_some());
                let late = client(&host, ADMIN).kv();
                assert!(hastily(async || late.get("k").await).await.is_some());
                kv.put("k", "2").await?;
                assert_eq!(hastily(async || watch.next().await).await.len(), 1);
                host.healed().await;
            }
            Ok(())
        });
    });
}

#[test]
fn a_watch_ends_when_its_token_expires() {
    check(0..1, |sim| {
        sim.client("peer-0", |host| async move {
            let (peer, ttl) = (Peer::start(&host).await?, secs(60));
            connected(&host).await;
            let (access, began) = (peer.group.access(), host.elapsed());
            let token = access.create_token("t", vec![Grant::Admin], Some(ttl));
            let kv = client(&host, &token.await?.text).kv();
            let error = kv.watch("none").await?.next().await.unwrap_err();
            assert!(error.to_string().contains("has expired"), "{error}");
            let lasted = host.elapsed() - began;
            assert!(
                (ttl - secs(1)..ttl + secs(2)).contains(&lasted),
                "{lasted:?}"
            );
            Ok(())
        });
    });
}
