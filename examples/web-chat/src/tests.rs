use std::time::Duration;

use quorate::prelude::*;
use quorate_client::{Client, sign_in::request_token};
use quorate_testkit::{Fault, FaultKind, Host, Result};
use serde::Serialize;
use tokio::time::sleep;

use super::{
    limits,
    rules::{MESSAGES, Message, Post, ROOMS},
    web,
};

const SECRET: &str = "a secret that has more than 32 bytes";
const MODERATOR_SECRET: &str = "the long secret of the chat's moderator";

#[derive(Serialize)]
struct Credentials<'a> {
    name: &'a str,
    secret: &'a str,
}

/// A peer on a simulated host.
struct Peer {
    host: Host,
    group: Group,
}

impl Peer {
    async fn start(host: Host) -> Result<Self> {
        let (opened, group) = tokio::sync::oneshot::channel();
        let app = web::app(MODERATOR_SECRET).on_open(|group| drop(opened.send(group.clone())));
        let options = host.app_options(80, "admin")?;
        tokio::spawn(app.serve(options, std::future::pending::<()>()));
        let group = group.await?;
        group.when().caught_up().await?;
        Ok(Self { host, group })
    }

    async fn sign_in(&self, name: &str, secret: &str) -> Result<Client> {
        let url = format!("http://{}:80", self.host.name());
        let token = request_token(&url, Credentials { name, secret }).await?;
        Ok(Client::builder().addresses([url]).token(token).build()?)
    }

    async fn lines(&self) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        for row in self
            .group
            .collection(MESSAGES)
            .iter(Read::Linearizable)
            .await?
        {
            let (_, message) = row?;
            lines.push(format!("{}: {}", message.author, message.text));
        }
        Ok(lines)
    }

    /// Moves the wall clock for the rest of the test, and lets the cleanup run.
    async fn skip_days(&self, days: i64) {
        let jump = Fault::clock_jump(self.host.name(), days * 24 * 60 * 60);
        self.host.inject(jump, limits::DAY);
        sleep(Duration::from_secs(15)).await;
    }
}

fn with_peer(test: impl AsyncFn(&Peer) -> Result + Copy + Send + Sync + 'static) {
    let report = quorate_testkit::run(0, move |sim| {
        sim.finish_within(limits::DAY);
        sim.client("peer", move |host| async move {
            test(&Peer::start(host).await?).await
        });
    });
    assert_eq!(report.failure(), None);
}

async fn post(client: &Client, room: &str, text: &str) -> Result {
    let post = Post {
        room: room.to_owned(),
        text: text.to_owned(),
    };
    Ok(client.call_procedure("chat.post", post).await?)
}

#[track_caller]
fn assert_refused<T>(result: std::result::Result<T, impl ToString>, reason: &str) {
    let message = result.err().expect("a refusal").to_string();
    assert!(message.contains(reason), "{message}");
}

#[test]
fn a_name_and_its_look_alikes_have_one_owner() {
    with_peer(async |peer| {
        let owl = peer.sign_in("owl", SECRET).await?;
        assert_refused(peer.sign_in("owl", &"x".repeat(32)).await, "taken");
        for name in ["0w1", "o-vvl", "owi"] {
            assert_refused(peer.sign_in(name, SECRET).await, "taken");
        }
        for name in ["Owl", "\u{43e}wl", "owl\u{200b}", "owl ", "owl.1", "--", ""] {
            assert_refused(peer.sign_in(name, SECRET).await, "2 to 20");
        }
        for name in ["moderator", "rnoderat0r", "the-moderator"] {
            assert_refused(peer.sign_in(name, SECRET).await, "reserved");
        }
        for name in ["admin", "adm1n", "ad-min", "admin2", "the-staff"] {
            assert_refused(peer.sign_in(name, SECRET).await, "reserved");
        }
        peer.sign_in("badminton", SECRET).await?;
        assert_refused(peer.sign_in("fox", "short").await, "32 bytes");

        post(&owl, "lobby", "before").await?;
        assert_eq!(peer.lines().await?, ["owl: before"]);
        peer.skip_days(8).await;
        assert_refused(post(&owl, "lobby", "late").await, "expired");
        assert_refused(peer.sign_in("owl", &"x".repeat(32)).await, "taken");
        post(&peer.sign_in("owl", SECRET).await?, "lobby", "after").await?;
        assert_eq!(peer.lines().await?, ["owl: after"]);
        Ok(())
    });
}

#[test]
fn accounts_are_limited() {
    with_peer(async |peer| {
        for number in 0..20 {
            peer.sign_in(&format!("n{number}"), SECRET).await?;
        }
        assert_refused(peer.sign_in("fox", SECRET).await, "too many new names");
        peer.skip_days(1).await;
        peer.sign_in("fox", SECRET).await?;

        let fillers = (21..limits::ACCOUNTS).map(|number| (number.to_string(), ()));
        peer.group.map("accounts").extend(fillers).await?;
        assert_refused(peer.sign_in("hare", SECRET).await, "full");
        peer.sign_in("fox", SECRET).await?;
        peer.sign_in("moderator", MODERATOR_SECRET).await?;
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn messages_are_limited() {
    with_peer(async |peer| {
        let owl = peer.sign_in("owl", SECRET).await?;
        for text in ["", " \n", "\u{200b}", "\u{3164} \u{feff}\0"] {
            assert_refused(post(&owl, "lobby", text).await, "empty");
        }
        assert_refused(
            post(&owl, "lobby", &"\u{e9}".repeat(1001)).await,
            "2000 bytes",
        );
        for number in 0..30 {
            post(&owl, "lobby", &number.to_string()).await?;
        }
        let renewed = peer.sign_in("owl", SECRET).await?;
        assert_refused(post(&renewed, "lobby", "more").await, "too many messages");
        for number in 30..205 {
            sleep(Duration::from_secs(2)).await;
            post(&owl, "lobby", &number.to_string()).await?;
        }
        let newest = Vec::from_iter((5..205).map(|number| format!("owl: {number}")));
        assert_eq!(peer.lines().await?, newest);
        Ok(())
    });
}

#[test]
fn rooms_are_limited() {
    with_peer(async |peer| {
        for visitor in 0..10 {
            let client = peer.sign_in(&format!("n{visitor}"), SECRET).await?;
            for room in 0..3 {
                post(&client, &format!("{visitor}-{room}"), "first").await?;
            }
            assert_refused(post(&client, "fourth", "first").await, "rooms");
        }
        let owl = peer.sign_in("owl", SECRET).await?;
        assert_refused(post(&owl, "lobby/0", "first").await, "2 to 20");
        assert_refused(post(&owl, "more", "first").await, "too many rooms");
        post(&owl, "lobby", "first").await
    });
}

#[test]
fn only_the_moderator_moderates() {
    with_peer(async |peer| {
        let owl = peer.sign_in("owl", SECRET).await?;
        let moderator = peer.sign_in("moderator", MODERATOR_SECRET).await?;
        for room in ["art", "arts"] {
            post(&owl, room, room).await?;
        }
        assert_refused(
            owl.call_procedure::<()>("moderate.close", "art").await,
            "lacks",
        );
        assert_refused(owl.map::<u64>("rooms").insert("own", &0).await, "lacks");
        assert_refused(owl.map::<u64>("accounts").get("ovvl").await, "lacks");

        moderator
            .call_procedure::<()>("moderate.close", "art")
            .await?;
        moderator
            .call_procedure::<()>("moderate.mute", "owl")
            .await?;
        assert_refused(post(&owl, "lobby", "muted").await, "muted");
        moderator
            .call_procedure::<()>("moderate.unmute", "owl")
            .await?;
        post(&owl, "lobby", "back").await?;
        assert_eq!(peer.lines().await?, ["owl: arts", "owl: back"]);
        Ok(())
    });
}

#[test]
fn the_cleanup_removes_old_messages_and_silent_rooms() {
    with_peer(async |peer| {
        let owl = peer.sign_in("owl", SECRET).await?;
        post(&owl, "lobby", "old").await?;
        post(&owl, "silent", "old").await?;
        peer.skip_days(6).await;
        post(&peer.sign_in("owl", SECRET).await?, "lobby", "new").await?;
        assert_eq!(peer.lines().await?.len(), 3);
        peer.skip_days(2).await;
        assert_eq!(peer.lines().await?, ["owl: new"]);
        let rooms = peer.group.collection(ROOMS);
        assert_eq!(rooms.len(Read::Linearizable).await?, 1);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn messages_keep_their_order_under_faults() {
    quorate_testkit::check(0..2, |sim| {
        sim.hosts("peer", 3, |host| async move {
            let (app, options) = (web::app(MODERATOR_SECRET), host.app_options(80, "admin")?);
            Ok(app.serve(options, host.stop_requested()).await?)
        });
        sim.client("visitor", |host| async move {
            let client = Client::builder()
                .addresses(host.urls("peer", 80))
                .token("admin")
                .timeout(Duration::from_secs(120))
                .build()?;
            let mut posted = Vec::new();
            for number in 0..15 {
                post(&client, "lobby", &number.to_string()).await?;
                posted.push(number.to_string());
                sleep(Duration::from_secs(1)).await;
            }
            host.healed().await;
            let stored = client.map::<Message>(MESSAGES.name()).items().await?.items;
            let texts = stored.into_iter().map(|entry| entry.value.text);
            assert_eq!(Vec::from_iter(texts), posted);
            Ok(())
        });
        sim.random_faults(FaultKind::ALL, Duration::from_secs(15));
    });
}
