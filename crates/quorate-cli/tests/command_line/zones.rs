//! `--zone` and `--voter-priority`, and what the status says that a group survives.

use quorate_tests::{Request, Up, World, eventually};
use serde_json::json;

fn write_through(up: &Up) {
    let put = Request::put("/v1/kv/after", "1");
    eventually("a write", || {
        put.send(up.http).filter(|it| it.status == 200)
    });
}

fn has_role(up: &Up, role: &str) -> Option<()> {
    (up.status()["role"] == role).then_some(())
}

#[test]
#[ignore = "slow"]
fn votes_move_to_zones_that_join_later_and_the_group_survives_the_loss_of_the_first() {
    let world = World::new();
    let up = |zone, words: &[&str]| world.up(&[&["--voters", "3", "--zone", zone], words].concat());
    let mut first = ["a", "A", " a "].map(|zone| up(zone, &["--expect", "3"]));
    let shows = |up: &Up, field: &str, zones| (up.status()[field] == zones).then_some(());
    eventually("one zone", || {
        shows(&first[0], "critical_zones", json!(["a"]))
    });
    let later = ["b", "c", "c"].map(|zone| up(zone, &["--bootstrap", "join"]));
    let all = || json!(["a", "b", "c"]);
    eventually("three zones", || {
        shows(&later[2], "survivable_zones", all())
    });

    // Either peer of zone c may get the vote, and a voter may have links to all members.
    let is_learner = |up: &&Up| has_role(up, "learner").is_some();
    let learner = eventually("a learner in zone c", || later[1..].iter().find(is_learner));
    let http = learner.http.to_string();
    let prints = |command, text: &str| {
        let ran = world.run(&[command, "--http", &http]);
        ran.out.contains(text).then_some(())
    };
    let row = "the failure of 1 voter; the loss of zone a or b or c\n";
    eventually("the status row", || prints("status", row));
    eventually("the column of zones", || prints("members", "ZONE"));
    eventually("a link that is closed", || prints("members", "not needed"));
    eventually("the metrics", || {
        let body = Request::get("/metrics").send(later[2].http)?.body;
        let text = String::from_utf8_lossy(&body).into_owned();
        let series = [
            "quorate_group_survives_zone_loss{group=\"kv\",zone=\"a\"} 1",
            "quorate_group_tolerated_failures{group=\"kv\"} 1",
            "quorate_group_connected_voters{group=\"kv\"} 3",
        ];
        series.iter().all(|it| text.contains(it)).then_some(())
    });
    let spare = Request::get("/readyz?spare=1");
    eventually("a spare voter", || {
        spare.send(later[2].http).filter(|it| it.status == 200)
    });
    first.iter_mut().for_each(Up::kill);
    write_through(&later[2]);
}

/// The book's recipe for two servers and a small third voter.
#[test]
#[ignore = "slow"]
fn a_small_third_voter_keeps_two_servers_available_and_gives_leadership_away() {
    let world = World::new();
    let up = |name: &str, words: &[&str]| {
        let dir = world.path(name).display().to_string();
        let common = ["--data-dir", &dir, "--expect", "3", "--voters", "3"];
        world.up(&[&common[..], &["--zone", name], words].concat())
    };
    let server = |name| up(name, &["--leader-priority", "10"]);
    let (mut servers, small) = (["one", "two"].map(server), up("small", &[]));
    let leader = eventually("a leading server", || {
        (0..2).find(|it| has_role(&servers[*it], "leader").is_some())
    });
    write_through(&small);
    servers[leader].kill();
    write_through(&small);
    eventually("the other server leads", || {
        has_role(&servers[1 - leader], "leader")
    });
}

#[test]
#[ignore = "slow"]
fn a_voter_priority_takes_the_vote_of_a_voter_unless_only_that_has_a_data_directory() {
    let world = World::new();
    let dir = world.path("durable").display().to_string();
    let up = |words: &[&str]| world.up(&[&["--voters", "3"], words].concat());
    let durable = up(&["--expect", "3", "--data-dir", &dir]);
    let plain = [(); 2].map(|()| up(&["--expect", "3"]));
    durable.wait_ready();
    let preferred = [(); 3].map(|()| up(&["--bootstrap", "join", "--voter-priority", "10"]));
    for peer in &plain {
        eventually("a swap", || has_role(peer, "learner"));
    }
    eventually("two preferred voters beside the durable one", || {
        let voters = durable.status()["voters"].as_array()?.clone();
        let votes = |up: &Up| voters.contains(&up.status()["peer"]);
        (votes(&durable) && preferred.iter().filter(|it| votes(it)).count() == 2).then_some(())
    });
}

#[test]
fn members_names_the_member_that_blocks_a_swap() {
    let world = World::new();
    let voter = world.up(&["--voters", "1", "--hold-upgrade", "0.1.2"]);
    voter.wait_ready();
    let learner = world.up(&[
        "--voters",
        "1",
        "--bootstrap",
        "join",
        "--voter-priority",
        "10",
    ]);
    let id = voter.status()["peer"].as_str().unwrap()[..10].to_owned();
    eventually("the reason", || {
        let ran = world.run(&["members", "--http", &learner.http.to_string()]);
        ran.out
            .contains(&format!("gets a vote once member {id}"))
            .then_some(())
    });
}
