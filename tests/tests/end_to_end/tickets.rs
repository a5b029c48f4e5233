//! Tickets, rendezvous notes and identities, also between peers in different directories.

use std::{net::UdpSocket, time::Duration};

use crate::common::{PATIENCE, poll_until, rendezvous_dir, soon};
use quorate::{
    Address, Bootstrap, BuildError, Group, GroupStatus, LinkState, Network, NetworkBuilder, PeerId,
    Read, Ticket, TicketError,
    rendezvous::{RendezvousError, live},
};

const SECRET: [u8; 32] = [42; 32];

fn builder(directory: &tempfile::TempDir) -> NetworkBuilder {
    Network::builder("shop").rendezvous(directory.path())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_lets_a_peer_of_another_directory_in() {
    let (here, there) = (rendezvous_dir(), rendezvous_dir());
    let first = builder(&here).build().await.unwrap();
    let ticket = first.ticket(SECRET);
    let key = ticket.group_key("orders");
    let group = first
        .group(key)
        .bootstrap(Bootstrap::Alone)
        .open()
        .await
        .unwrap();
    let stock = group.map::<String, u64>("stock");
    let done = soon(stock.insert("apple".to_owned(), 7)).await.unwrap();

    // The ticket travels as text.
    let ticket: Ticket = ticket.to_string().parse().unwrap();
    let second = builder(&there).ticket(&ticket).build().await.unwrap();
    let key = ticket.group_key("orders");
    let joined = second.group(key).open().await.unwrap();
    assert_eq!(joined.id(), group.id());
    soon(joined.when().caught_up()).await.unwrap();
    let stock = joined.map::<String, u64>("stock");
    let read = stock.get("apple", Read::AtLeast(done.cursor));
    assert_eq!(soon(read).await.unwrap(), Some(7));

    for net in [second, first] {
        net.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn peers_that_join_by_ticket_connect_to_each_other_and_survive_the_first_peer() {
    let places = [rendezvous_dir(), rendezvous_dir(), rendezvous_dir()];
    let first = builder(&places[0]).build().await.unwrap();
    let ticket = first.ticket(SECRET);
    let open = |net: &Network| net.group(ticket.group_key("orders"));
    let leader = open(&first)
        .bootstrap(Bootstrap::Alone)
        .open()
        .await
        .unwrap();
    soon(leader.when().leader_elected()).await.unwrap();
    let second = builder(&places[1]).ticket(&ticket).build().await.unwrap();
    let early = open(&second).open().await.unwrap();
    soon(early.when().caught_up()).await.unwrap();
    // A ticket also works if a follower has issued it.
    let other = second.ticket(SECRET);
    let third = builder(&places[2]).ticket(&other).build().await.unwrap();
    let late = open(&third).open().await.unwrap();
    // The wait includes the end of the joint configuration.
    soon(late.when().voters(3)).await.unwrap();
    let map = early.map::<u64, u64>("n");
    soon(map.insert(1, 1)).await.unwrap();

    // Without a link between the other two there would be no majority.
    drop((first, leader));
    let elected = late.when().leader_other_than(ticket.peer);
    soon(elected).await.unwrap();
    let write = late.map::<u64, u64>("n").insert(2, 2);
    soon(write.timeout(Duration::from_secs(60))).await.unwrap();
    third.close().await;
    second.close().await;
}

/// Three machines, each with its own rendezvous directory and data directory.
struct Machines {
    places: [tempfile::TempDir; 3],
    /// The ticket of the first machine's peer.
    ticket: Ticket,
}

type Running = (Network, Group);

impl Machines {
    /// Starts one peer on each machine. The first peer bootstraps the group.
    async fn start() -> (Self, [Running; 3]) {
        let places = [rendezvous_dir(), rendezvous_dir(), rendezvous_dir()];
        let data = places[0].path().join("data");
        let first = builder(&places[0]).data_dir(data).build().await.unwrap();
        let ticket = first.ticket(SECRET);
        let machines = Self { places, ticket };
        let key = machines.ticket.group_key("orders");
        let leader = first
            .group(key)
            .bootstrap(Bootstrap::Alone)
            .open()
            .await
            .unwrap();
        soon(leader.when().leader_elected()).await.unwrap();
        let second = machines.run(1, |net| net.ticket(&machines.ticket)).await;
        let third = machines.run(2, |net| net.ticket(&machines.ticket)).await;
        soon(leader.when().voters(3)).await.unwrap();
        let write = leader.map::<u64, u64>("n").insert(1, 1);
        soon(write).await.unwrap();
        (machines, [(first, leader), second, third])
    }

    async fn run(&self, nth: usize, how: impl Fn(NetworkBuilder) -> NetworkBuilder) -> Running {
        let data = self.places[nth].path().join("data");
        let net = how(builder(&self.places[nth]).data_dir(data));
        let net = net.build().await.unwrap();
        let group = net.group(self.ticket.group_key("orders"));
        let group = group.open().await.unwrap();
        (net, group)
    }
}

/// Closes a peer and drops its handles, which frees its port.
async fn end((net, _): Running) {
    net.close().await;
}

/// Checks that two peers form a quorum, which needs a link between them.
async fn assert_quorum(two: [Running; 2], without: PeerId) {
    // A write that is forwarded to the crashed leader would wait for its reply.
    let elected = two[0].1.when().leader_other_than(without);
    soon(elected).await.unwrap();
    let write = two[0].1.map::<u64, u64>("n").insert(2, 2);
    soon(write.timeout(PATIENCE)).await.unwrap();
    let read = two[1].1.map::<u64, u64>("n").get(&1, Read::Linearizable);
    assert_eq!(soon(read.timeout(PATIENCE)).await, Ok(Some(1)));
    for peer in two {
        end(peer).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn restarted_peers_reconnect_without_the_issuer_of_their_ticket() {
    let (machines, [first, second, third]) = Machines::start().await;
    drop(first);
    let addresses = [&second, &third].map(|(net, _)| match net.addresses()[0] {
        Address::Ip(address) => address,
        ref other => panic!("{other}"),
    });
    // Neither peer has the other's ticket, and the peer that introduced them is gone.
    end(second).await;
    end(third).await;
    for address in addresses {
        poll_until(|| UdpSocket::bind(address).is_ok()).await;
    }
    let second = machines.run(1, |net| net.listen(addresses[0])).await;
    let third = machines.run(2, |net| net.listen(addresses[1])).await;
    assert_quorum([second, third], machines.ticket.peer).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn restarted_peers_reconnect_while_a_third_keeps_running() {
    let (machines, [first, second, third]) = Machines::start().await;
    end(second).await;
    end(third).await;
    // The peers restart without `listen`, so their addresses may change.
    let second = machines.run(1, |net| net).await;
    let third = machines.run(2, |net| net).await;
    let other = third.0.peer();
    let linked = move |status: &GroupStatus| {
        let link = status.peer(other).map(|it| it.link);
        link == Some(LinkState::Up)
    };
    soon(second.1.when().holds(linked)).await.unwrap();
    drop(first);
    assert_quorum([second, third], machines.ticket.peer).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_of_another_network_is_refused_with_both_names() {
    let directory = rendezvous_dir();
    let net = Network::builder("bar").rendezvous(directory.path());
    let net = net.build().await.unwrap();
    let ticket = net.ticket(SECRET);
    let error = builder(&directory).ticket(&ticket).build().await;
    let error = error.unwrap_err();
    assert!(matches!(error, BuildError::TicketOfAnotherNetwork { .. }));
    let message = error.to_string();
    assert!(
        message.contains("\"bar\"") && message.contains("\"shop\""),
        "{message}"
    );
    let text = ticket.to_string();
    let cut = text[..text.len() / 2].parse::<Ticket>();
    assert_eq!(cut.unwrap_err(), TicketError::CutShort);
    net.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_identity_is_exclusive_on_a_machine() {
    let directory = rendezvous_dir();
    let identity = || builder(&directory).secret_key([7; 32]);
    let first = identity().build().await.unwrap();
    let error = soon(Box::pin(identity().build())).await.unwrap_err();
    let own = std::process::id();
    match &error {
        BuildError::IdentityInUse { peer, pid } => {
            assert_eq!((*peer, *pid), (first.peer(), own));
        }
        other => panic!("{other:?}"),
    }
    let message = error.to_string();
    assert!(message.contains(&first.peer().short()), "{message}");
    assert!(message.contains(&own.to_string()), "{message}");

    // A peer with the same key waits until its predecessor has closed.
    let (again, ()) = tokio::join!(identity().build(), first.close());
    let again = again.unwrap();
    assert_eq!(again.peer(), first.peer());
    again.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rendezvous_notes_are_listed_until_their_peer_closes() {
    let directory = rendezvous_dir();
    let look = |network| live(network, Some(directory.path())).unwrap();
    assert_eq!(look("shop"), []);
    let net = builder(&directory)
        .note("http", "127.0.0.1:1")
        .note("group", "the big one")
        .note("http", "127.0.0.1:8080")
        .build()
        .await
        .unwrap();
    let found = look("shop");
    assert_eq!(found.len(), 1);
    let (peer, record) = &found[0];
    assert_eq!(*peer, net.peer());
    assert_eq!(record.addresses, net.addresses());
    assert_eq!(record.notes["http"], "127.0.0.1:8080");
    assert_eq!(record.notes["group"], "the big one");
    assert_eq!(look("bar"), []);
    net.close().await;
    assert_eq!(look("shop"), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_network_options_are_refused() {
    let directory = rendezvous_dir();
    for name in ["pid", "two words", ""] {
        let error = builder(&directory).note(name, "text").build().await;
        assert!(error.unwrap_err().to_string().contains(name));
    }
    let long = Network::builder(&"n".repeat(256)).rendezvous(directory.path());
    let error = long.build().await.unwrap_err();
    assert!(matches!(error, BuildError::NetworkName { len: 256 }));
    // A directory that others can read.
    let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(directory.path(), open).unwrap();
    let refused = live("shop", Some(directory.path())).unwrap_err();
    assert!(matches!(refused, RendezvousError::Open { .. }), "{refused}");
    assert!(builder(&directory).build().await.is_err());
}
