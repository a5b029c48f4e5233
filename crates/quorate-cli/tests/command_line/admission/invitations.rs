//! `quorate up --invite`, and peers that come without an invitation.

use std::{fs, net::UdpSocket};

use quorate::{Ticket, access::Invitation};
use quorate_tests::{Up, World, eventually, finish};

use super::{
    NOT_ADMITTED, access, announced, banner, closed_group, dir, invite, start, succeed,
    wait_refused,
};

#[test]
#[ignore = "slow"]
fn an_invitation_admits_one_peer_which_restarts_without_the_inviter() {
    let (world, home, thief) = (World::new(), World::new(), World::new());
    let names = ["--network", "shop", "--group", "orders"];
    let mut inviter = start(&world, "a", &[&names[..], &["--bootstrap=alone"]].concat());
    succeed(&world, &inviter, &["put", "k", "v"]);
    succeed(&world, &inviter, &["access", "close"]);
    let (invitation, other) = (invite(&world, &inviter, &[]), invite(&world, &inviter, &[]));

    // The user has a group of the same name, whose directory and secret must stay as they are.
    let up = |words: &[&str]| Up::start(home.command(&[&["up", "--json"], words].concat()));
    let own = up(&names);
    succeed(&home, &own, &["put", "k", "own"]);
    let own_directory = announced(&own, "data_dir");
    drop(own);
    home.secret("invitation", &format!("{invitation}\r\n"));
    let config = home.secret("up.toml", "invite = '@invitation'\nreader = true");
    let joiner = up(&["--config", &config]);
    assert_eq!(succeed(&home, &joiner, &["get", "k"]).out, "v");
    let (id, directory) = (announced(&joiner, "peer"), announced(&joiner, "data_dir"));
    assert_ne!(directory, own_directory);
    assert_eq!(banner(&joiner)["admission_closed"], true);
    let ticket = home.run(&["ticket", "--data-dir", &directory]).code(0);
    assert!(ticket.err.contains("admits nobody"), "{}", ticket.err);

    let second = ["up", "--data-dir", &dir(&thief, "data")];
    let again = thief.run(&[&second[..], &["--invite", &invitation]].concat());
    let again = again.fails(1, "used", "quorate invite");
    assert!(!again.err.contains(&invitation[20..]));
    let without = thief.run(&[&second[..], &names].concat());
    without.fails(2, "never accepted", "quorate invite");

    drop(joiner);
    inviter.kill();
    assert_eq!(announced(&up(&["--config", &config]), "peer"), id);
    let joiner = up(&["--invite", &other, "--data-dir", &directory]);
    joiner.wait_line(|line| line.contains("continuing with the group"));
    assert_eq!(announced(&joiner, "peer"), id);
}

#[test]
#[ignore = "slow"]
fn a_member_restarts_after_the_file_of_its_invitation_is_deleted() {
    let (world, home) = (World::new(), World::new());
    let names = ["--network=shop", "--group=orders", "--bootstrap=alone"];
    let inviter = start(&world, "a", &names);
    succeed(&world, &inviter, &["access", "close"]);
    let file = home.secret("invitation", &invite(&world, &inviter, &[]));
    let option = format!("--invite=@{file}");
    let command = |words: &[&str]| home.command(&[&["up", "--json", "--reader"], words].concat());
    let first = Up::start(command(&[&option]));
    first.wait_ready();
    let (id, directory) = (announced(&first, "peer"), announced(&first, "data_dir"));
    drop(first);
    fs::remove_file(&file).unwrap();

    let restarts = |words: &[&str]| {
        let again = Up::start(command(words));
        again.wait_line(|line| line.contains(&file) && line.contains("continuing"));
        again.wait_ready();
        assert_eq!(announced(&again, "peer"), id);
    };
    restarts(&[&option]);
    restarts(&[&option, "--data-dir", &directory]);
    let (other, empty) = (format!("{option}2"), dir(&home, "empty"));
    let new_peers: [&[&str]; 3] = [
        &[&other],
        &[&option, "--memory"],
        &[&option, "--data-dir", &empty],
    ];
    for words in new_peers {
        finish(command(words), b"").fails(1, &file, "quorate invite");
    }
    // Release 0.1.2 wrote no such record.
    fs::remove_file(format!("{directory}/invitation-file")).unwrap();
    restarts(&[&option, "--data-dir", &directory, "--group=orders"]);
}

#[test]
fn a_joiner_finds_an_inviter_that_has_moved_and_the_inviter_does_not_wait_for_itself() {
    let (world, other) = (World::new(), World::new());
    let inviter = start(&world, "a", &["--bootstrap=alone"]);
    succeed(&world, &inviter, &["access", "close"]);
    let mut invitation: Invitation = invite(&world, &inviter, &[]).parse().unwrap();
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    invitation.addresses = vec![silent.local_addr().unwrap().into()];
    let invitation = invitation.to_string();
    drop(inviter);
    let inviter = start(&world, "a", &["--invite", &invitation]);
    let ticket: Ticket = announced(&inviter, "ticket").parse().unwrap();
    let address = ticket.addresses[0].to_string();
    inviter.wait_ready();
    assert!(!inviter.lines().concat().contains("cannot redeem"));
    let joiner = other.up(&["--invite", &invitation, "--peer", &address]);
    joiner.wait_ready();
}

#[test]
#[ignore = "slow"]
fn an_invitation_admits_one_of_two_concurrent_peers_and_no_late_peer() {
    let (world, others) = (World::new(), [World::new(), World::new()]);
    let [inviter] = closed_group(&world, ["a"]);
    let late = invite(&world, &inviter, &["--ttl", "1s"]);
    let invitation = invite(&world, &inviter, &[]);
    let mut peers = others.each_ref().map(|world| {
        let mut command = world.command(&["up", "--json", "--key-file", &dir(world, "key")]);
        command.env("QUORATE_UP_INVITE", &invitation);
        Up::spawn(command)
    });
    let lost = eventually("one peer is refused", || {
        peers.iter_mut().position(|it| !it.is_running())
    });
    assert_eq!(peers[lost].wait_end().code(), Some(1));
    peers[lost].wait_line(|line| line.contains("used"));
    assert!(!others[lost].path("key").exists());
    let winner = &mut peers[1 - lost];
    winner.wait_address();
    winner.wait_ready();
    let secret = fs::read_to_string(others[1 - lost].path("key")).unwrap();
    assert!(
        fs::read_to_string(world.path("a/key"))
            .unwrap()
            .starts_with(&secret)
    );

    eventually("the invitation has expired", || {
        let status = succeed(&world, &inviter, &["access", "status"]).out;
        let listed = access(&world, &inviter)["invitations"].as_array()?.len();
        (status.contains("(expired)") || listed < 2).then_some(())
    });
    let refused = others[lost].run(&["up", "--invite", &late]);
    refused.fails(1, "cannot redeem", "quorate invite");
    let listed = access(&world, &inviter);
    assert_eq!(listed["peers"].as_array().unwrap().len(), 2, "{listed}");
}

#[test]
#[ignore = "slow"]
fn a_peer_with_only_the_secret_reports_the_refusal_once_and_does_not_bootstrap() {
    let (world, other) = (World::new(), World::new());
    // A peer in memory leaves no bootstrap guard.
    let member = world.up(&["--json", "--bootstrap", "alone"]);
    succeed(&world, &member, &["access", "close"]);
    let by_ticket = other.up(&["--peer", &announced(&member, "ticket")]);
    wait_refused(&by_ticket);
    by_ticket.wait_line(|line| line.contains("waiting"));
    let mut told = by_ticket.lines();
    told.retain(|line| line.contains("admission is closed"));
    assert!(
        matches!(&told[..], [it] if it.contains("--invite")),
        "{told:?}"
    );
    let mut by_key = world.up(&["--expect", "2"]);
    wait_refused(&by_key);
    assert_eq!(by_key.wait_end().code(), Some(1));
    wait_refused(&world.up(&[]));
    member.wait_line(|line| line.contains("refused peer"));
    assert!(!member.lines().concat().contains(NOT_ADMITTED));

    let reusable = invite(&world, &member, &["--reusable"]);
    for _ in 0..2 {
        other.up(&["--reader", "--invite", &reusable]).wait_ready();
    }
}

#[test]
fn tickets_and_invitations_are_told_apart_and_never_repeated() {
    let world = World::new();
    let [member] = closed_group(&world, ["a"]);
    let (ticket, invitation) = (announced(&member, "ticket"), invite(&world, &member, &[]));
    let file = format!("@{}", world.secret("file", &invitation));
    let cut = &invitation[..invitation.len() - 9];
    let cases: [(&[&str], &str); 9] = [
        (&["--invite", &ticket], "pass it with --peer"),
        (&["--peer", &invitation], "--invite"),
        (&["--peer", &file], "--invite"),
        (&["--invite", cut], "cut short"),
        (&[&invitation], "unexpected argument"),
        (&["--key-file", &invitation], "path of a file"),
        (&["--invite", &file, "--network", "x"], "omit --network"),
        (&["--invite", &file, "--group", "x"], "omit --group"),
        (&["--invite", &file, "--bootstrap=alone"], "only joins"),
    ];
    for (options, says) in cases {
        let mut command = world.command(&[&["up", "--memory"], options].concat());
        command.current_dir(world.home());
        let error = finish(command, b"").code(2).err;
        assert!(error.contains(says), "{says:?} in {error}");
        assert!(!error.contains(&ticket[30..60]) && !error.contains(&invitation[30..60]));
    }
}

quorate_tests::also_against_booking!(
    an_invitation_admits_one_peer_which_restarts_without_the_inviter,
    a_member_restarts_after_the_file_of_its_invitation_is_deleted,
    a_peer_with_only_the_secret_reports_the_refusal_once_and_does_not_bootstrap,
);
