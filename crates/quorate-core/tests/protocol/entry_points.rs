//! The deprecated entry points of a peer do the same as `Peer::handle`.
#![allow(deprecated, reason = "they are the subject")]

use std::time::Duration;

use quorate_core::{
    Bootstrap, ChangeRequest, Effects, Index, Input, MemberChange, MemberError, MemberProfile,
    PeerInput, PeerOutput, RequestId,
};

use crate::common::{Wire, member};

#[test]
fn the_deprecated_methods_give_the_same_peer_effects_and_replies() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let leader = wire.leader().unwrap();
    wire.write(leader, "first");
    let at_leader = |ends: &(usize, usize)| ends.0 == leader || ends.1 == leader;
    let link = *wire.links.iter().find(|it| at_leader(it.1)).unwrap().0;
    let (now, group, request) = (wire.now, wire.group, RequestId(1));
    let (sample, bytes, after, max_bytes) = (Duration::from_secs(1), 1 << 30, Index(1), 1 << 20);
    let mut profile = MemberProfile::default();
    profile.leader_priority = 3;
    let change = ChangeRequest::new(MemberChange::Remove, member(9).peer, now.time.after(sample));
    let mut later = now;
    later.time = now.time.after(wire.profile.heartbeat);

    let (mut old, mut effects) = (wire.nodes[leader].peer.clone(), Effects::new());
    old.report_round_trip(now, link, sample, &mut effects);
    old.report_bulk_traffic(now, link, now.time, &mut effects);
    old.set_free_space(now, bytes, &mut effects);
    old.set_member_profile(now, group, profile.clone(), &mut effects);
    old.change_member(now, group, request, change, &mut effects);
    old.query_members(now, group, request, &mut effects);
    old.hold_log(now, group, after, max_bytes, &mut effects);
    old.settle(now, &mut effects);
    old.step(later, Input::Wake, &mut effects);
    let replies = old.take_member_replies();

    let (new, mut output) = (&mut wire.nodes[leader].peer, PeerOutput::default());
    for input in [
        PeerInput::RoundTrip { link, sample },
        PeerInput::BulkTraffic { link, at: now.time },
        PeerInput::FreeSpace { bytes },
        PeerInput::SetMemberProfile { group, profile },
        PeerInput::ChangeMember {
            group,
            request,
            change,
        },
        PeerInput::QueryMembers { group, request },
        PeerInput::HoldLog {
            group,
            after,
            max_bytes,
        },
        PeerInput::Settle,
    ] {
        new.handle(now, input, &mut output);
    }
    new.handle(later, Input::Wake, &mut output);

    assert_eq!(
        replies,
        [(request, Ok(())), (request, Err(MemberError::NotMember))]
    );
    assert_eq!(replies, output.member_replies);
    assert_eq!(format!("{effects:?}"), format!("{:?}", output.effects));
    assert_eq!(format!("{old:?}"), format!("{new:?}"));
}
