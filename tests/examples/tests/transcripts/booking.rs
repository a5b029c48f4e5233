//! Runs the program as its README does. The tests of the command also run against it.

use quorate_tests::{Request, Up, World, eventually, transcript::transcripts};

#[test]
#[ignore = "slow"]
fn three_starts_without_options_form_a_group_that_applies_the_rules() {
    let shown = transcripts(include_str!("../../../../examples/booking/README.md"));
    let world = World::new();
    let start = |_| Up::start(world.command_of(crate::program("booking"), &[]));
    let mut peers = [0, 1, 2].map(start);
    for peer in &peers {
        eventually("three voters", || {
            (Request::get("/readyz?spare=1").send(peer.http)?.status == 200).then_some(())
        });
        shown[0].assert_shown(&peer.stdout()[..2].join("\n"));
    }
    let reserve = |peer: &Up| {
        let call = Request::post(
            "/v1/procedures/reserve?timeout_ms=30000",
            &r#"{"arguments":17}"#.parse().unwrap(),
        );
        call.send(peer.http).unwrap().status
    };
    assert_eq!(reserve(&peers[0]), 200);
    assert_eq!(reserve(&peers[1]), 409);
    assert!(peers[0].stop("INT").0.success());
}
