//! The catalog, streams and functions between two versions.

use quorate_tests::{Request, Up, World, settles};

use crate::compatibility::program::{Program, succeed};

#[test]
#[ignore = "slow"]
fn released_and_new_peers_share_the_mesh() {
    let (world, old, new) = (
        World::new(),
        Program::upgraded_from(),
        Program::this_build(),
    );
    if old.is_first_release() {
        return;
    }
    let tags = ["old", "new"];
    let peers = [(&old, tags[0]), (&new, tags[1])].map(|(program, tag)| {
        let tag = format!("--tag=build={tag}");
        program.up(&world, &["--memory", "--expect=2", &tag])
    });
    for peer in &peers {
        settles("the catalog has the tags of both peers", || {
            let catalog = succeed(peer, &Request::get("/v1/peers")).json();
            let listed = catalog["peers"].as_array().unwrap();
            let has = |tag: &&str| listed.iter().any(|it| it["tags"]["build"] == *tag);
            tags.iter()
                .all(has)
                .then_some(())
                .ok_or(catalog.to_string())
        });
    }

    for (server, client, name) in [(&old, &new, "to-old"), (&new, &old, "to-new")] {
        let subscriber = Up::spawn(server.command(&world, &["sub", name]));
        let publish = ["pub", name, "a message", "--wait=1", "--timeout=60s"];
        client.run(&world, &publish).code(0);
        subscriber.wait_line(|line| line == "a message");

        let _handler = Up::spawn(server.command(&world, &["serve", name, "--", "cat"]));
        let reply = client.run(&world, &["call", name, "a request", "--timeout=60s"]);
        assert_eq!(reply.code(0).out.trim_end(), "a request");
    }
}
