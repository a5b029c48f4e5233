//! The choice between two links to one peer, and the time of a first dial.

use std::time::Duration;

use quorate_core::{Bootstrap, Input};

use crate::common::{Wire, assert_committed, member};

fn pass(wire: &mut Wire, time: Duration) {
    let end = wire.now.time.after(time);
    wire.run(2 * time, |wire| wire.now.time >= end);
}

/// Returns two voters that know each other's address, with one link that `dialer` has dialed.
fn linked_by(dialer: usize) -> Wire {
    let mut wire = Wire::new(2, Bootstrap::Expect(2));
    wire.dial(dialer, member(1 - dialer as u8).peer);
    wire.nodes[0].inbox.push_back(Input::Found(member(1).peer));
    assert_committed(&wire.write(0, "first"), "first");
    assert!(wire.links.values().eq([&(dialer, 1 - dialer)]));
    wire
}

#[test]
fn a_new_link_replaces_one_that_only_its_dialer_has_lost() {
    for (first_dialer, loser) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let mut wire = linked_by(first_dialer);
        pass(&mut wire, Duration::from_secs(6));
        let (link, _) = wire.links.pop_first().expect("a link");
        let down = Input::LinkDown { link, code: None };
        wire.nodes[loser].inbox.push_back(down);

        pass(&mut wire, Duration::from_secs(3));
        assert_eq!(wire.next_link, link.0 + 1, "{first_dialer} {loser}");
        for peer in 0..2 {
            assert_committed(&wire.write(peer, "second"), "second");
        }
    }
}

#[test]
fn both_sides_keep_the_same_of_two_working_links() {
    for first_dialer in 0..2 {
        for seconds in [1, 4, 6, 20] {
            let mut wire = linked_by(first_dialer);
            pass(&mut wire, Duration::from_secs(seconds));
            wire.dial(1 - first_dialer, member(first_dialer as u8).peer);
            pass(&mut wire, Duration::from_secs(3));
            assert_eq!((wire.links.len(), wire.next_link), (1, 2));
            assert_committed(&wire.write(1, "second"), "second");
        }
    }
}

#[test]
fn a_joiner_dials_a_lower_key_at_once() {
    for bootstrap in [Bootstrap::Join, Bootstrap::Auto { locked: true }] {
        let mut wire = Wire::new(1, Bootstrap::Alone);
        assert_committed(&wire.write(0, "first"), "first");
        wire.add(bootstrap);
        wire.quiet();
        assert_eq!(wire.links.len(), 1);
    }
}
