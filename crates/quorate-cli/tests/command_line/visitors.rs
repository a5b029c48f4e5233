//! Peers that come and go leave their group as available as it was.

use std::time::Duration;

use quorate_tests::{Request, Up, World, eventually, settles, skip};

/// Starts a named peer with a data directory of that name.
fn durable(world: &World, name: &str, options: &[&str]) -> Up {
    let dir = world.path(name).display().to_string();
    let peer = world.up(&[&["--data-dir", &dir, "--name", name], options].concat());
    peer.wait_ready();
    peer
}

fn write(peer: &Up, key: &str, bytes: usize) {
    let put = Request::put(format!("/v1/kv/{key}"), vec![b'x'; bytes]);
    eventually("a write", || {
        put.send(peer.http)
            .filter(|response| response.status == 200)
    });
}

fn await_spare(peer: &Up) {
    let probe = Request::get("/readyz?spare=1");
    eventually("a spare voter", || {
        probe
            .send(peer.http)
            .filter(|response| response.status == 200)
    });
}

fn await_reason(world: &World, peer: &Up, reason: &str, learners: usize) {
    settles(reason, || {
        let members = world
            .run(&["members", "--json", "--http", &peer.http.to_string()])
            .out;
        (members.matches(reason).count() == learners)
            .then_some(())
            .ok_or(members)
    });
}

#[test]
#[ignore = "slow"]
fn peers_in_memory_vote_beside_a_durable_one_only_on_request() {
    let world = World::new();
    let server = durable(&world, "server", &[]);
    let mut guests = [(); 2].map(|()| world.up(&[]));
    await_reason(&world, &server, "has no data directory", 2);
    guests.iter_mut().for_each(Up::kill);
    write(&server, "after", 1);
    // The request below would give a vote to a guest that the leader still takes for alive.
    await_reason(&world, &server, "has no data directory", 0);

    let _asking = [(); 2].map(|()| world.up(&["--voters", "3", "--name", "guest"]));
    await_spare(&server);
    server.wait_line(|line| line.contains("fragile") && line.contains("guest"));
}

#[test]
#[ignore = "slow"]
fn a_peer_that_is_too_small_is_told_so_and_is_named_once_it_sets_the_quota() {
    let world = World::new();
    let [server, _laptop] = ["server", "laptop"].map(|name| durable(&world, name, &[]));
    write(&server, "large", 200_000);
    let device = durable(&world, "device", &["--max-state-bytes", "100kB"]);
    device.wait_line(|line| line.contains("gets no vote"));
    await_reason(&world, &server, "is too small", 1);
    write(&server, "new", 1);

    let http = server.http.to_string();
    settles("a promotion", || {
        world
            .run(&["member", "promote", "device", "--http", &http])
            .success()
    });
    let refused = Request::put("/v1/kv/newer", "1").send(server.http).unwrap();
    assert_eq!(refused.error(507), "quota_exceeded");
    assert!(
        refused.json()["message"]
            .to_string()
            .contains("voter device")
    );
}

#[test]
#[ignore = "slow"]
fn a_restart_keeps_the_role_until_it_is_reset() {
    let world = World::new();
    let [server, _second] = ["server", "second"].map(|name| durable(&world, name, &[]));
    durable(&world, "laptop", &["--reader", "--zone", "home"]).stop("INT");
    let mut laptop = durable(&world, "laptop", &[]);
    laptop.wait_line(|line| line.contains("last start") && line.contains("--reader --zone home"));
    let http = server.http.to_string();
    // The server learns the laptop's name and its role some time after the restart.
    let refusal = settles("the refusal of a reader", || {
        let ran = world.run(&["member", "promote", "laptop", "--http", &http]);
        if ran.err.contains("runs as a reader") {
            return Ok(ran);
        }
        Err(ran.err)
    });
    refusal.code(1);
    laptop.stop("INT");
    let _laptop = durable(&world, "laptop", &["--reset-discovery"]);
    await_spare(&server);
}

#[test]
#[ignore = "slow"]
fn laptops_that_leave_at_their_stop_let_the_last_one_write_and_vote_again_later() {
    let world = World::new();
    let [mut one, mut two, mut three] =
        ["one", "two", "three"].map(|name| durable(&world, name, &["--leave-on-stop"]));
    [&one, &two, &three].into_iter().for_each(await_spare);
    one.stop("INT");
    write(&two, "with-two", 1);
    two.stop("INT");
    write(&three, "alone", 1);
    three.stop("INT");

    let [three, _two, one] = ["three", "two", "one"].map(|name| durable(&world, name, &[]));
    await_spare(&three);
    eventually("the last laptop's write", || {
        Request::get("/v1/kv/alone")
            .send(one.http)
            .filter(|response| response.status == 200)
    });
}

#[test]
#[ignore = "slow"]
fn a_stop_that_ends_the_quorum_says_so_and_the_survivor_offers_its_own_copy() {
    let world = World::new();
    let [mut one, mut two, three] = ["one", "two", "three"].map(|name| durable(&world, name, &[]));
    [&one, &two, &three].into_iter().for_each(await_spare);
    one.stop("INT");
    write(&three, "key", 1);
    two.wait_line(|line| line.contains("has stopped"));
    let get = ["get", "key", "--http", &three.http.to_string()];
    world.run(&get).code(0);
    two.stop("INT");
    two.wait_line(|line| line.contains("ends the quorum: three"));
    assert!(
        !one.lines()
            .iter()
            .any(|line| line.contains("ends the quorum"))
    );

    let error = world.run(&get).err;
    assert!(
        error.contains("two ") && error.contains("--consistency last_known"),
        "{error}"
    );
    let copy = world.run(&[&get[..], &["--consistency", "last_known"]].concat());
    assert_eq!(copy.code(0).out, "x");
}

#[test]
#[ignore = "slow"]
fn a_laptop_waits_for_slow_disks_to_store_its_removal() {
    let world = World::new();
    let delay = "--inject=fdatasync:delay_enter=700ms";
    let strace = [
        "strace",
        "-Df",
        "--seccomp-bpf",
        "-o/dev/null",
        "-efdatasync",
        delay,
    ];
    let traces = world.under(&strace, &["--version"]).output();
    if !traces.is_ok_and(|ran| ran.status.success()) {
        return skip("strace", "strace is missing, or may not trace");
    }
    let mut laptops = ["one", "two"].map(|name| durable(&world, name, &["--leave-on-stop"]));
    let dir = world.path("slow").display().to_string();
    let slow = Up::start(world.under(&strace, &["up", "--data-dir", &dir]));
    for peer in laptops.iter().chain([&slow]) {
        await_spare(peer);
    }
    for laptop in laptops.iter_mut().rev() {
        laptop.stop("INT");
        write(&slow, "key", 1);
    }
    assert_eq!(slow.status()["voters"].as_array().unwrap().len(), 1);
}

#[test]
#[ignore = "slow"]
fn an_old_copy_of_the_last_laptop_stops_leading_once_it_meets_the_group() {
    let world = World::new();
    durable(&world, "one", &["--leave-on-stop"]).stop("INT");
    let mut copy = world.command_of("cp", &["-a"]);
    copy.arg(world.path("one")).arg(world.path("copy"));
    assert!(copy.status().unwrap().success());

    let [mut one, two, three] = ["one", "two", "three"].map(|name| durable(&world, name, &[]));
    [&one, &two, &three].into_iter().for_each(await_spare);
    one.stop("INT");
    let copy = world.up(&["--data-dir", world.path("copy").to_str().unwrap()]);
    copy.wait_line(|line| line.contains("is an old copy"));
    let refused = Request::put("/v1/kv/key", "1").send(copy.http);
    assert!(refused.is_none_or(|response| response.status == 503));
    write(&two, "key", 1);
}

#[test]
#[ignore = "slow"]
fn guests_that_have_asked_for_votes_lose_them_when_they_stay_away() {
    let world = World::new();
    let servers = ["one", "two", "three"].map(|name| durable(&world, name, &[]));
    let mut guests = [(); 2].map(|()| world.up(&["--voters", "5"]));
    await_voters(&servers[0], 5);
    guests.iter_mut().for_each(Up::kill);
    await_voters(&servers[0], 3);
}

#[test]
#[ignore = "slow"]
fn voters_in_memory_are_removed_quickly_also_after_all_servers_have_restarted() {
    let world = World::new();
    let names = ["one", "two", "three"];
    let mut servers = names.map(|name| durable(&world, name, &[]));
    let mut guests = [(); 2].map(|()| world.up(&["--voters", "5"]));
    servers.iter().for_each(|server| await_voters(server, 5));
    write(&servers[0], "evening", 1);
    servers.iter_mut().chain(&mut guests).for_each(Up::kill);

    let servers = names.map(|name| {
        let dir = world.path(name).display().to_string();
        world.up(&["--data-dir", &dir])
    });
    write(&servers[0], "morning", 1);
    await_voters(&servers[0], 3);
}

fn await_voters(peer: &Up, count: usize) {
    settles("the voters", || {
        let voters = peer.status()["voters"].clone();
        let is_met = voters.as_array().is_some_and(|all| all.len() == count);
        is_met.then_some(()).ok_or(voters.to_string())
    });
}

/// Waits until the problem `kind` names exactly `named` of `all`. Without any, it must be absent.
fn await_problem(peer: &Up, kind: &str, all: &[&str], named: &[&str]) {
    settles(kind, || {
        let problems = peer.status()["alarms"].clone();
        let mut list = problems.as_array().into_iter().flatten();
        let found = list.find(|problem| problem["kind"] == kind);
        let text = found.map(|problem| problem["message"].to_string());
        let names = (all.iter()).filter(|name| text.as_ref().is_some_and(|it| it.contains(*name)));
        (names.eq(named) && text.is_some() != named.is_empty())
            .then_some(())
            .ok_or(problems.to_string())
    });
}

#[test]
#[ignore = "slow"]
fn removed_servers_are_named_across_restarts_until_they_are_back_or_an_operator_removes_them() {
    let world = World::new();
    let names = ["db-1", "db-2", "db-3", "db-4", "db-5"];
    let options = ["--shrink-after", "2s"];
    let mut servers = names.map(|name| durable(&world, name, &options));
    await_voters(&servers[0], 5);
    servers[3..].iter_mut().for_each(Up::kill);
    await_problem(&servers[0], "removed_voter", &names, &names[3..]);
    await_voters(&servers[0], 3);

    servers[..3].iter_mut().for_each(Up::kill);
    let restart = |name: &str| {
        let dir = world.path(name).display().to_string();
        world.up(&["--data-dir", &dir, "--name", name])
    };
    let servers = Vec::from_iter(names[..3].iter().map(|name| restart(name)));
    await_problem(&servers[1], "removed_voter", &names, &names[3..]);
    let mut visit = durable(&world, names[3], &["--leave-on-stop"]);
    await_problem(&servers[1], "removed_voter", &names, &names[4..]);
    visit.stop("INT");
    await_problem(&servers[1], "removed_voter", &names, &names[3..]);
    let _back = restart(names[3]);
    await_problem(&servers[1], "removed_voter", &names, &names[4..]);
    let http = servers[1].http.to_string();
    let removal = world.run(&["member", "remove", "db-5", "--http", &http]);
    assert!(removal.code(0).out.contains("db-5"));
    await_problem(&servers[1], "removed_voter", &names, &[]);
}

#[test]
#[ignore = "slow"]
fn a_group_that_began_with_a_voter_in_memory_says_why_its_successor_does_not_vote() {
    for is_orderly in [true, false] {
        let world = World::new();
        let start = |name: &str| {
            let dir = world.path(name).display().to_string();
            world.up(&["--expect", "3", "--data-dir", &dir])
        };
        let servers = ["one", "two"].map(start);
        let mut guest = world.up(&["--expect", "3"]);
        await_spare(&servers[0]);
        if is_orderly {
            guest.stop("INT");
        } else {
            guest.kill();
        }
        let _guest = world.up(&["--expect", "3", "--name", "successor"]);
        await_problem(&servers[0], "removed_voter", &["successor"], &["successor"]);

        let _asking = world.up(&["--reader", "--voters", "3"]);
        await_spare(&servers[0]);
        await_problem(&servers[0], "removed_voter", &["successor"], &[]);
    }
}

#[test]
fn the_wait_before_a_shrink_needs_a_unit_and_a_second() {
    let world = World::new();
    for (wait, hint) in [("10", "with a unit"), ("0s", "`never`")] {
        let ran = world.run(&["up", "--memory", "--shrink-after", wait]);
        assert!(ran.code(2).err.contains(hint), "{wait}");
    }
}

#[test]
#[ignore = "slow"]
fn servers_that_stop_beside_a_guest_keep_a_vote_on_a_disk() {
    let world = World::new();
    let names = ["one", "two", "three"];
    let options = ["--expect", "3"];
    let mut servers = names.map(|name| laptop(&world, name, &options));
    servers.iter().for_each(await_spare);
    let mut guest = world.up(&[]);
    await_reason(&world, &servers[0], "has no data directory", 1);
    for server in &mut servers {
        write(server, "evening", 1);
        server.stop("INT");
    }
    servers[0].wait_line(|line| line.contains("keeps its vote"));
    servers[2].wait_line(|line| line.contains("must start first"));
    guest.kill();

    let servers = names.map(|name| laptop(&world, name, &options));
    write(&servers[0], "morning", 1);
}

#[test]
#[ignore = "slow"]
fn two_laptops_of_three_write_whichever_has_stopped_first() {
    let world = World::new();
    let [mut one, mut two, three] = ["one", "two", "three"].map(|name| laptop(&world, name, &[]));
    [&one, &two, &three].into_iter().for_each(await_spare);
    one.stop("INT");
    two.kill();
    let one = laptop(&world, "one", &[]);
    write(&one, "key", 1);
}

#[test]
#[ignore = "slow"]
fn more_servers_give_one_zone_the_majority_only_on_request_and_the_group_says_so() {
    let world = World::new();
    let start = |name: &str| durable(&world, name, &["--zone", &name[..1]]);
    let first = ["a1", "b1", "c1"].map(start);
    await_spare(&first[0]);
    let _more = ["a2", "a3"].map(start);
    await_reason(&world, &first[0], "would unbalance the zones", 2);

    let _asking = world.up(&["--reader", "--voters", "5"]);
    await_problem(&first[0], "dominant_zone", &["zone a"], &["zone a"]);
}

/// Starts a laptop that leaves at its stop, without waiting for its group.
fn laptop(world: &World, name: &str, options: &[&str]) -> Up {
    let dir = world.path(name).display().to_string();
    let own = ["--data-dir", &dir, "--name", name, "--leave-on-stop"];
    world.up(&[&own, options].concat())
}

/// Waits until `peer` is unavailable because of the voter `name`, and names no other peer.
fn await_blame(peer: &Up, name: &str) -> String {
    settles("the name of the awaited voter", || {
        let stall = peer.status()["standstill"].to_string();
        let is_alone = stall.contains(&format!("({name} ")) && stall.matches("laptop").count() == 1;
        is_alone.then(|| stall.clone()).ok_or(stall)
    })
}

#[test]
#[ignore = "slow"]
fn laptops_with_outdated_logs_name_the_last_one_and_stop_at_once() {
    let world = World::new();
    let names = [1, 2, 3, 4, 5].map(|number| format!("laptop-{number}"));
    let mut laptops = (names.each_ref()).map(|name| durable(&world, name, &["--leave-on-stop"]));
    for peer in &laptops {
        eventually("five voters", || {
            (peer.status()["tolerated_failures"] == 2).then_some(())
        });
    }
    for peer in &mut laptops {
        write(peer, "evening", 1);
        peer.stop("INT");
    }
    let is_first = |line: &str| line.contains("must start first");
    laptops[4].wait_line(is_first);
    assert!(!laptops[3].lines().iter().any(|line| is_first(line)));

    let mut waiting = Vec::from_iter(names[..4].iter().map(|name| laptop(&world, name, &[])));
    for peer in &waiting {
        // The peers are still connecting, so a report may have another next step at first.
        settles("the advice for reads", || {
            let stall = await_blame(peer, "laptop-5");
            stall.contains("last_known").then_some(()).ok_or(stall)
        });
    }
    let outdated = waiting[0].status();
    assert!(outdated["voters"].as_array().unwrap().len() > 3);
    await_blame(&laptop(&world, "guest", &[]), "laptop-5");
    let (_, took) = waiting[0].stop("INT");
    assert!(took < Duration::from_secs(30), "{took:?}");
    waiting[0].wait_line(|line| line.ends_with("stopped"));
    assert!(
        !waiting[0]
            .lines()
            .iter()
            .any(|line| line.contains("its vote"))
    );

    let _last = laptop(&world, "laptop-5", &[]);
    write(&waiting[1], "morning", 1);
}

#[test]
#[ignore = "slow"]
fn the_last_laptop_dials_one_that_had_left_before_it_joined() {
    let machines = [(); 3].map(|()| World::new());
    let start = |number: usize, through: Option<&Up>| {
        let ticket = through.map(|peer| peer.wait_line(|line| line.starts_with("ticket")));
        let ticket = ticket
            .iter()
            .filter_map(|line| line.split_whitespace().nth(1));
        let options = Vec::from_iter(ticket.flat_map(|ticket| ["--peer", ticket]));
        let peer = laptop(&machines[number], "laptop", &options);
        peer.wait_ready();
        peer
    };
    let mut first = start(0, None);
    let mut second = start(1, Some(&first));
    first.stop("INT");
    write(&second, "without-the-first", 1);
    let mut last = start(2, Some(&second));
    second.stop("INT");
    write(&last, "alone", 1);
    last.stop("INT");
    last.wait_line(|line| line.contains("must start first"));

    let first = laptop(&machines[0], "laptop", &[]);
    await_blame(&first, "laptop");
    let _last = start(2, None);
    write(&first, "morning", 1);
}

#[test]
#[ignore = "slow"]
fn a_laptop_that_has_followed_a_copy_does_not_take_its_entries_for_those_of_the_group() {
    let world = World::new();
    durable(&world, "one", &["--leave-on-stop"]).stop("INT");
    let mut copy = world.command_of("cp", &["-a"]);
    copy.arg(world.path("one")).arg(world.path("copy"));
    assert!(copy.status().unwrap().success());
    let [mut one, mut two] = ["one", "two"].map(|name| durable(&world, name, &[]));
    write(&one, "tuesday", 1);
    one.stop("INT");
    two.stop("INT");

    let [mut copy, three] = ["copy", "three"].map(|name| durable(&world, name, &[]));
    // The copy's log becomes the longer one, so it covers any read index of the group.
    (0..40).for_each(|_| write(&three, "wednesday", 1));
    copy.kill();
    let _two = durable(&world, "two", &[]);
    three.wait_line(|line| line.contains("truncate committed entries"));
    let read = Request::get("/v1/kv/tuesday?timeout_ms=2000").send(three.http);
    assert_eq!(read.unwrap().status, 503);
}
