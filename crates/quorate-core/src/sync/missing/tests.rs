//! Tests of the assignment of ranks, leaves, pieces and outlines.

use super::*;
use crate::selection::Comparison;

impl Missing {
    fn take(&mut self, max_items: u64) -> Option<Part> {
        self.take_within(&Ranges::of(0, u64::MAX), max_items, 0, &Ranges::default())
    }
}

fn items(start: u64, end: u64) -> Part {
    Part::Items {
        start,
        end,
        offset: 0,
    }
}

fn kept(start: u64, end: u64) -> Kept {
    Kept {
        items: start..end,
        unfinished: None,
        large_values: Vec::new(),
    }
}

#[test]
fn a_short_answer_puts_the_rest_back() {
    let mut missing = Missing::new(100);
    let part = missing.take(60).unwrap();
    assert_eq!(part, items(0, 60));
    missing.keep(part, &kept(0, 33), &[]);
    assert_eq!(missing.verified(), 33);
    assert_eq!(missing.take(1_000), Some(items(33, 100)));
}

#[test]
fn small_requests_continue_at_the_end_of_an_answer_and_not_of_a_request() {
    let mut missing = Missing::new(10_000);
    let take = |missing: &mut Missing, end, in_flight: &[Part]| {
        missing.take_within(&Ranges::of(0, end), 20, 1_000, &missing.near(in_flight, 72))
    };
    let first = take(&mut missing, 10_000, &[]).unwrap();
    assert_eq!(take(&mut missing, 90, &[first]), None, "it may be one leaf");
    let second = take(&mut missing, 10_000, &[first]).unwrap();
    assert_eq!((first, second), (items(0, 20), items(1_092, 1_112)));
    missing.keep(first, &kept(0, 31), &[second]);
    assert_eq!(take(&mut missing, 10_000, &[second]), Some(items(31, 51)));
}

#[test]
fn a_leaf_that_an_answer_shows_to_be_long_is_not_requested_twice() {
    let mut missing = Missing::new(130);
    let begun = Kept {
        unfinished: Some(ResumePoint {
            rank: 0,
            offset: 4_096,
        }),
        ..kept(0, 0)
    };
    let first = missing.take(1).unwrap();
    missing.keep(first, &begun, &[]);
    let rest = missing.take(1).unwrap();
    let take = |missing: &mut Missing| {
        missing.take_within(&Ranges::of(0, 130), 1, 1_000, &missing.near(&[rest], 72))
    };
    let inside = take(&mut missing).unwrap();
    missing.keep(inside, &begun, &[rest]);
    assert_eq!(take(&mut missing), None);
}

#[test]
fn a_part_that_another_fetch_has_is_not_assigned_twice() {
    let mut missing = Missing::new(100);
    let part = missing.take(50).unwrap();
    let twin = part;
    missing.put_back(part, &[twin]);
    assert_eq!(missing.take(1_000), Some(items(50, 100)));
    missing.put_back(twin, &[items(50, 100)]);
    assert_eq!(missing.take(1_000), Some(items(0, 50)));
}

#[test]
fn the_ranks_after_a_partial_leaf_wait_until_it_is_complete() {
    let mut missing = Missing::new(100);
    let part = missing.take(100).unwrap();
    let begun = Kept {
        unfinished: Some(ResumePoint {
            rank: 10,
            offset: 4_096,
        }),
        ..kept(0, 10)
    };
    missing.keep(part, &begun, &[]);
    let part = missing.take(1).unwrap();
    let next = Part::Items {
        start: 10,
        end: 100,
        offset: 4_096,
    };
    assert_eq!(part, next);
    assert!(!missing.has_work());
    // After a lost answer, the leaf resumes at the same offset.
    missing.put_back(part, &[]);
    assert_eq!(missing.take(1), Some(next));
    missing.keep(next, &kept(10, 14), &[]);
    assert_eq!(missing.take(1_000), Some(items(14, 100)));
}

#[test]
fn a_leaf_that_another_fetch_has_completed_is_not_requested_again() {
    let mut missing = Missing::new(100);
    let part = missing.take(100).unwrap();
    let begun = Kept {
        unfinished: Some(ResumePoint {
            rank: 10,
            offset: 4_096,
        }),
        ..kept(0, 10)
    };
    missing.keep(part, &begun, &[]);
    missing.keep(part, &kept(10, 14), &[]);
    assert_eq!(missing.take(1_000), Some(items(14, 100)));
    assert!(!missing.has_work());
}

#[test]
fn a_leaf_is_not_resumed_before_the_offset_of_another_fetch() {
    let mut missing = Missing::new(100);
    let part = missing.take(100).unwrap();
    let begun = |offset| Kept {
        unfinished: Some(ResumePoint { rank: 10, offset }),
        ..kept(10, 10)
    };
    missing.keep(part, &kept(0, 10), &[]);
    let rest = missing.take(100).unwrap();
    missing.keep(rest, &begun(8_192), &[]);
    let further = missing.take(1).unwrap();
    missing.keep(rest, &begun(4_096), &[further]);
    assert!(!missing.has_work());
    missing.put_back(further, &[]);
    assert_eq!(missing.take(1), Some(further));
}

#[test]
fn pieces_are_fetched_once_each_and_the_restore_waits_for_them() {
    let mut missing = Missing::new(2);
    let part = missing.take(10).unwrap();
    let large = Kept {
        large_values: vec![LargeValue { rank: 1, pieces: 2 }],
        ..kept(0, 2)
    };
    missing.keep(part, &large, &[]);
    assert!(!missing.is_complete());
    let first = missing.take(10).unwrap();
    assert_eq!(first, Part::Piece { rank: 1, piece: 1 });
    missing.put_back(first, &[first]);
    assert_eq!(missing.take(10), Some(Part::Piece { rank: 1, piece: 0 }));
    missing.known(Part::Piece { rank: 1, piece: 0 }, &[]);
    missing.keep(first, &kept(1, 1), &[]);
    assert!(missing.is_complete());
    // The same leaf again names the same pieces; they are not wanted twice.
    missing.keep(part, &large, &[]);
    assert!(missing.is_complete() && !missing.has_work());
}

fn differing(nodes: &[(u64, u64)], here: &[(u64, u64)]) -> Comparison {
    Comparison {
        here: here.to_vec(),
        nodes: nodes.to_vec(),
        ..Comparison::default()
    }
}

#[test]
fn a_failed_sketch_is_followed_by_an_outline_and_is_excused_once() {
    let mut missing = Missing::new(100);
    missing.start_with_outlines();
    let root = missing.take_outline().unwrap();
    assert_eq!(root.max_bytes, limits::OUTLINE_BYTES);
    assert!(missing.keep_outline(root.part, &differing(&[(0, 80)], &[(80, 100)]), &[]));
    let sketch = missing.take_outline().unwrap();
    assert_eq!(sketch.max_bytes, limits::SKETCH_BYTES);

    let failed = differing(&[(0, 80)], &[]);
    assert!(missing.keep_outline(sketch.part, &failed, &[]));
    let outline = OutlineRequest {
        part: sketch.part,
        max_nodes: limits::WIDE_OUTLINE_NODES,
        max_bytes: limits::OUTLINE_BYTES,
    };
    assert_eq!(missing.take_outline(), Some(outline));
    assert!(!missing.keep_outline(outline.part, &failed, &[]));

    // Most children differ too, so their sketches are not tried.
    let part = missing.take_outline().unwrap().part;
    assert!(missing.keep_outline(part, &differing(&[(0, 70)], &[(70, 80)]), &[]));
    let child = missing.take_outline().unwrap();
    assert_eq!(child.max_bytes, limits::OUTLINE_BYTES);
}

#[test]
fn answers_beyond_the_end_are_cut() {
    let mut missing = Missing::new(5);
    let part = missing.take(u64::MAX).unwrap();
    missing.keep(part, &kept(0, u64::MAX), &[]);
    assert_eq!(missing.verified(), 5);
    assert!(missing.is_complete());
}
