//! Tests of a sender and a receiver whose links keep ending.

use proptest::prelude::*;

use super::*;
use crate::id::{GenesisId, Incarnation};

fn address(group: u8) -> Address {
    Address {
        group: GroupId([group; 16]),
        genesis: GenesisId([1; 16]),
        to: Incarnation(1),
    }
}

/// Returns a frame of `group` whose payload depends only on its length.
fn frame(group: u8, header: usize, payload: usize) -> Bytes {
    let mut frame = vec![group; 16 + header + payload];
    let mut random = blake3::Hasher::new().finalize_xof();
    random.fill(&mut frame[16 + header..]);
    frame.into()
}

/// Returns a new sender, which knows only the receiver's request.
fn connect(receiver: &mut Fragments, link: LinkId) -> Fragments {
    let exporter = [link.0 as u8; 32];
    let request = Extension::Resume(receiver.request(link, &exporter, |_| true)).encode();
    assert!(request.len() <= limits::CONTROL_FRAME);
    let Ok(Some(Extension::Resume(hashes))) = Extension::decode(&request) else {
        panic!("the request does not decode");
    };
    let mut sender = Fragments::default();
    sender.on_request(link, exporter, hashes);
    sender
}

/// Returns the fragments of `frame`, or none if it is sent whole.
fn send(sender: &mut Fragments, link: LinkId, frame: &Bytes) -> Vec<Fragment> {
    let mut effects = Effects::default();
    sender.send(
        link,
        Lane::Bulk,
        address(frame[0]),
        frame.clone(),
        &mut effects,
    );
    let decode = |effect| match effect {
        Effect::Send { frame: sent, .. } if sent != *frame => Fragment::decode(sent).unwrap(),
        _ => None,
    };
    effects.into_iter().filter_map(decode).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_frame_arrives_whole_over_links_that_each_carry_a_few_fragments(
        payload in 40_000..limits::COMMAND,
        carried in 3..12_usize,
        is_reversed: bool,
        is_noticed_late: bool,
    ) {
        let mut receiver = Fragments::default();
        // Each link repeats the header, which may reach into a second fragment.
        let links = payload.div_ceil(limits::FRAGMENT).div_ceil(carried - 2);
        for number in 1..=links as u64 {
            let link = LinkId(number);
            let mut sender = connect(&mut receiver, link);
            receiver.on_link_down(LinkId(number - 1), true);
            let sent = frame(7, number as usize, payload);
            let mut fragments = send(&mut sender, link, &sent);
            if is_reversed {
                fragments.reverse();
            }
            let mut new = 0;
            for fragment in fragments {
                new += usize::from(matches!(fragment.content, FragmentContent::Bytes(_)));
                if new > carried {
                    break;
                }
                if let Some(received) = receiver.receive(link, Lane::Bulk, fragment) {
                    prop_assert!(received == sent);
                    return Ok(());
                }
            }
            if !is_noticed_late {
                receiver.on_link_down(link, true);
            }
        }
        prop_assert!(false, "{links} links have not delivered the frame");
    }
}

/// Returns a receiver that has lost the first fragment of each of `count` frames of group 7.
fn interrupted(count: u64) -> Fragments {
    let mut receiver = Fragments::default();
    for link in (0..count).map(LinkId) {
        let sent = frame(7, 0, 500_000 + link.0 as usize);
        for fragment in send(&mut connect(&mut receiver, link), link, &sent).drain(1..) {
            assert_eq!(receiver.receive(link, Lane::Bulk, fragment), None);
        }
        receiver.on_link_down(link, true);
    }
    receiver
}

#[test]
fn held_bytes_serve_one_reference_and_no_other_group() {
    let link = LinkId(9);
    // The group that the fragments name, the group of their frame, and the frames that arrive.
    for (named, inner, expected) in [(7, 7, 1), (8, 8, 0), (7, 8, 0)] {
        let mut receiver = interrupted(1);
        connect(&mut receiver, link);
        let contents = [
            FragmentContent::Bytes(frame(inner, 0, 0)),
            FragmentContent::Held(0),
        ];
        let fragments = [0, 1, 0, 1].map(|number| Fragment {
            address: address(named),
            frame: 0..2,
            number,
            content: contents[number].clone(),
        });
        let frames = fragments.map(|fragment| receiver.receive(link, Lane::Bulk, fragment));
        assert_eq!(frames.iter().flatten().count(), expected);
    }
    assert!(interrupted(1).request(link, &[0; 32], |_| false).is_empty());
}

#[test]
fn the_held_fragments_and_those_of_a_link_are_limited() {
    let (mut receiver, link) = (interrupted(6), LinkId(9));
    assert_eq!(receiver.held.len(), limits::HELD_FRAGMENTS);
    let mut sender = connect(&mut receiver, link);
    let sent = frame(7, 0, limits::COMMAND - 16);
    let mut fragments = Vec::from_iter((0..10).flat_map(|_| send(&mut sender, link, &sent)));
    assert_eq!(fragments.len(), limits::LINK_FRAGMENTS);
    let mut last = fragments.pop().unwrap();
    last.frame.end += 1;
    assert!(Fragment::decode(last.encode()).is_err());
}
