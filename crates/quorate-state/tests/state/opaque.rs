//! Replicas with opaque state, checked against a simple model.

use std::{
    io::{self, Read as _},
    sync::Arc,
};

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::{
    Applied, Body, Configuration, Cursor, Digest, Entry, FetchId, GenesisId, Incarnation, Member,
    Part, PeerId, SessionId, StateDone, StateOp, Term, Verdict,
};
use quorate_state::{
    ApplyContext, BlockingJob, Fork, OpaqueMachine, Replica, StateMachine, Typed,
    limits::OPAQUE_BLOCK,
    typed::{decode_outcome, encode_command},
};
use serde::{Deserialize, Serialize};

use crate::common;

const GENESIS: GenesisId = GenesisId([5; 16]);
const SESSION: SessionId = SessionId(1);

/// A state machine whose opaque state is a byte vector.
struct Page;

#[derive(Clone, Serialize, Deserialize, Debug)]
enum Edit {
    Append(Vec<u8>),
    /// Appends this many bytes.
    Grow(usize),
    Set(usize, u8),
    Truncate(usize),
}

/// Prefixes that make a page fail to serialize or to deserialize.
const UNWRITABLE: &[u8] = b"unwritable";
const UNREADABLE: &[u8] = b"unreadable";

impl Edit {
    fn apply(self, page: &mut Vec<u8>) -> usize {
        match self {
            Self::Append(bytes) => page.extend(bytes),
            Self::Grow(by) => {
                let len = page.len();
                page.extend((len..len + by).map(|at| (at / 1_000) as u8));
            }
            Self::Set(at, byte) => page.get_mut(at).into_iter().for_each(|it| *it = byte),
            Self::Truncate(len) => page.truncate(len),
        }
        page.len()
    }
}

impl OpaqueMachine for Page {
    type Command = Edit;
    type Outcome = usize;
    type Query = ();
    type Answer = Vec<u8>;
    type State = Vec<u8>;

    fn name(&self) -> &str {
        "page"
    }

    fn apply(&self, page: &mut Vec<u8>, _: &ApplyContext<'_>, edit: Edit) -> usize {
        edit.apply(page)
    }

    fn query(&self, page: &Vec<u8>, (): ()) -> Vec<u8> {
        page.clone()
    }

    fn write(page: &Vec<u8>, to: &mut dyn io::Write) -> io::Result<()> {
        if page.starts_with(UNWRITABLE) {
            return Err(io::Error::other("it cannot be written"));
        }
        page.chunks(100_003).try_for_each(|some| to.write_all(some))
    }

    fn read(from: &mut dyn io::Read) -> io::Result<Vec<u8>> {
        let mut page = Vec::new();
        from.read_to_end(&mut page)?;
        assert!(!page.starts_with(UNREADABLE), "it cannot be read");
        Ok(page)
    }
}

fn entry(body: Body) -> Entry {
    let term = Term(2);
    Entry { term, body }
}

fn begin(replica: &mut Replica) {
    let begun = replica.execute(StateOp::Begin { genesis: GENESIS });
    assert!(matches!(
        begun,
        Some(StateDone::Begun { restored: None, .. })
    ));
}

/// A replica of a group that has a configuration.
fn replica() -> Replica {
    let mut replica = Replica::new(Arc::new(Typed(Arc::new(Page))));
    begin(&mut replica);
    let member = Member {
        peer: PeerId([1; 32]),
        incarnation: Incarnation(1),
    };
    let configuration = Configuration::of_voters(vec![member]);
    apply(&mut replica, Body::Configuration(Box::new(configuration)));
    replica
}

fn apply(replica: &mut Replica, body: Body) -> Option<Applied> {
    let done = replica.execute(StateOp::Apply {
        first: Cursor::new(Term(2), replica.applied().index.next()),
        entries: vec![entry(body)].into(),
        outcomes: true,
    });
    match done {
        Some(StateDone::Applied { mut outcomes, .. }) => outcomes.pop(),
        other => panic!("{other:?}"),
    }
}

fn edit(replica: &mut Replica, edit: Edit) -> usize {
    let command = encode_command(&edit).expect("the edit encodes");
    match apply(replica, Body::Command(command)) {
        Some(Applied::Outcome(outcome)) => decode_outcome(&outcome).expect("a length"),
        other => panic!("{other:?}"),
    }
}

fn page(replica: &Replica) -> Vec<u8> {
    let page = replica.view().opaque::<Vec<u8>>();
    page.cloned().expect("it has begun")
}

type Offer = (Cursor, u64, Digest);

fn cut(replica: &mut Replica) -> Offer {
    let anchor = replica.applied();
    let done = replica.execute(StateOp::Cut { anchor });
    hash(replica, done)
}

fn hash(replica: &mut Replica, cut: Option<StateDone>) -> Offer {
    let Some(StateDone::Cut { anchor, items, .. }) = cut else {
        panic!("{cut:?}");
    };
    (anchor, items, common::hash(replica, anchor))
}

fn read(replica: &mut Replica, anchor: Cursor, part: Part) -> Option<Bytes> {
    let op = StateOp::Read {
        fetch: FetchId(7),
        anchor,
        part,
        max_items: 50,
        max_bytes: 300_000,
    };
    match replica.execute(op) {
        Some(StateDone::Read { chunk, .. }) => chunk,
        other => panic!("{other:?}"),
    }
}

fn verify(replica: &mut Replica, part: Part, chunk: &Bytes) -> Verdict {
    let op = StateOp::Verify {
        session: SESSION,
        fetch: FetchId(9),
        part,
        chunk: chunk.clone(),
    };
    match replica.execute(op) {
        Some(StateDone::Verified { verdict, .. }) => verdict,
        other => panic!("{other:?}"),
    }
}

fn restore(replica: &mut Replica, (anchor, items, digest): Offer) {
    let op = StateOp::Restore {
        session: SESSION,
        anchor,
        items,
        digest,
        genesis: GENESIS,
    };
    assert!(replica.execute(op).is_none());
}

/// Fetches the items from one provider. Returns the pieces of large values that are still missing.
fn fetch_items(to: &mut Replica, from: &mut Replica, (anchor, items, _): Offer) -> Vec<Part> {
    let (mut next, mut offset, mut wanted) = (0, 0, Vec::new());
    while next < items {
        let part = Part::Items {
            start: next,
            end: items,
            offset,
        };
        let chunk = read(from, anchor, part).expect("within the snapshot");
        match verify(to, part, &chunk) {
            Verdict::Kept {
                items: (_, end),
                unfinished,
                pieces,
                ..
            } => {
                offset = unfinished.map_or(0, |(_, offset)| offset);
                next = if unfinished.is_some() { next } else { end };
                let pieces = pieces.into_iter();
                wanted.extend(pieces.flat_map(|(rank, count)| {
                    (0..count).map(move |piece| Part::Piece { rank, piece })
                }));
            }
            other => panic!("{other:?}"),
        }
    }
    wanted
}

/// Fetches a whole snapshot, taking the pieces from each provider in turn.
fn fetch(to: &mut Replica, from: &mut [Replica], offer: Offer) {
    restore(to, offer);
    let pieces = fetch_items(to, &mut from[0], offer);
    for (turn, part) in pieces.into_iter().enumerate() {
        let provider = turn % from.len();
        let chunk = read(&mut from[provider], offer.0, part).expect("it is there");
        assert!(matches!(verify(to, part, &chunk), Verdict::Kept { .. }));
    }
}

fn install(replica: &mut Replica) -> Option<StateDone> {
    replica.execute(StateOp::Install { session: SESSION })
}

fn is_installed(done: Option<&StateDone>) -> bool {
    matches!(
        done,
        Some(StateDone::Installed {
            restored: Some(_),
            ..
        })
    )
}

fn any_edit() -> impl Strategy<Value = Edit> {
    let near_a_block = (0_usize..3, 0_usize..3).prop_map(|(blocks, more)| {
        let len = blocks * OPAQUE_BLOCK + more;
        len.saturating_sub(1)
    });
    prop_oneof![
        prop::collection::vec(any::<u8>(), 0..40).prop_map(Edit::Append),
        (0_usize..2 * OPAQUE_BLOCK).prop_map(Edit::Grow),
        near_a_block.clone().prop_map(Edit::Grow),
        (0_usize..3 * OPAQUE_BLOCK, any::<u8>()).prop_map(|(at, byte)| Edit::Set(at, byte)),
        near_a_block.prop_map(Edit::Truncate),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn a_restored_state_equals_the_snapshot(
        before in prop::collection::vec(any_edit(), 0..6),
        after in prop::collection::vec(any_edit(), 0..4),
    ) {
        let mut model = Vec::new();
        let mut providers = [replica(), replica()];
        for one in before {
            let len = one.clone().apply(&mut model);
            for provider in &mut providers {
                prop_assert_eq!(edit(provider, one.clone()), len);
            }
        }
        let offer = cut(&mut providers[0]);
        prop_assert_eq!(cut(&mut providers[1]), offer, "equal states have equal bytes");
        // Later writes must not change the snapshot.
        for one in &after {
            edit(&mut providers[0], one.clone());
        }
        let mut late = replica();
        fetch(&mut late, &mut providers, offer);
        let done = install(&mut late);
        prop_assert!(is_installed(done.as_ref()));
        prop_assert_eq!(page(&late), model);
        for one in after {
            edit(&mut late, one);
        }
        prop_assert_eq!(cut(&mut late), cut(&mut providers[0]));
    }

    #[test]
    fn a_restart_resumes_from_the_checkpointed_state(
        edits in prop::collection::vec(any_edit(), 0..6),
    ) {
        let mut one = replica();
        for each in edits {
            edit(&mut one, each);
        }
        let anchor = one.applied();
        let done = one.execute(StateOp::Checkpoint { anchor });
        prop_assert!(done.is_none());
        let fork = one.take_fork().expect("it was asked for");
        // A later write must not change the fork.
        let expected = (page(&one), one.peek_tree().digest());
        edit(&mut one, Edit::Append(b"later".to_vec()));
        let kept = fork.written().unwrap();
        prop_assert!(!kept.tree.is_awake());
        let mut again = replica();
        again.begin_from(GENESIS, Some(kept), anchor.index);
        prop_assert_eq!(again.applied(), anchor);
        prop_assert_eq!((page(&again), again.peek_tree().digest()), expected);
    }
}

/// Returns a provider with a page of `len` bytes, and its offer.
fn provider(len: usize) -> (Replica, Offer) {
    let mut provider = replica();
    edit(&mut provider, Edit::Grow(len));
    let offer = cut(&mut provider);
    (provider, offer)
}

#[test]
fn wrong_chunks_are_refused_and_valid_chunks_are_still_accepted() {
    let (mut one, old) = provider(5 * OPAQUE_BLOCK + 9);
    edit(&mut one, Edit::Set(2 * OPAQUE_BLOCK, 0xee));
    let offer = cut(&mut one);
    let mut late = replica();
    restore(&mut late, offer);
    let pieces = fetch_items(&mut late, &mut one, offer);
    assert_eq!(
        pieces.len(),
        5,
        "the last block is short, and came with its leaf"
    );
    let is_wrong = |verdict| matches!(verdict, Verdict::Wrong { .. });
    let mut chunks = Vec::new();
    for part in &pieces {
        chunks.push(read(&mut one, offer.0, *part).unwrap());
    }

    // A chunk of another part than the requested one.
    assert!(is_wrong(verify(&mut late, pieces[0], &chunks[1])));
    // A flipped bit in the block's first or last byte.
    let at_end = chunks[0].len() - 1;
    for at in [at_end + 1 - OPAQUE_BLOCK, at_end] {
        let mut changed = chunks[0].to_vec();
        changed[at] ^= 1;
        assert!(is_wrong(verify(&mut late, pieces[0], &changed.into())));
    }
    // A truncated, an extended and an empty chunk.
    let long = [&chunks[0][..], b"!"].concat();
    for other in [chunks[0].slice(..at_end), long.into(), Bytes::new()] {
        assert!(is_wrong(verify(&mut late, pieces[0], &other)));
    }
    // A block of the previous snapshot that has changed since.
    let stale = read(&mut one, old.0, pieces[2]).unwrap();
    assert!(is_wrong(verify(&mut late, pieces[2], &stale)));

    // A snapshot with a missing piece is not installed.
    for (part, chunk) in pieces.iter().zip(&chunks).skip(1) {
        assert!(matches!(
            verify(&mut late, *part, chunk),
            Verdict::Kept { .. }
        ));
        assert_eq!(verify(&mut late, *part, chunk), Verdict::Known, "doubled");
    }
    let gap = install(&mut late);
    assert!(matches!(
        gap,
        Some(StateDone::Installed { restored: None, .. })
    ));
    assert_eq!(page(&late), b"");

    fetch(&mut late, std::slice::from_mut(&mut one), offer);
    assert!(is_installed(install(&mut late).as_ref()));
    assert_eq!(page(&late), page(&one));
}

/// Runs the replica's pending blocking job.
fn run(replica: &mut Replica) -> BlockingJob {
    let mut job = replica.take_blocking_job().expect("the state is opaque");
    job.run();
    job
}

#[test]
fn writes_continue_while_a_snapshot_is_serialized() {
    let mut one = replica().with_blocking_jobs();
    edit(&mut one, Edit::Grow(OPAQUE_BLOCK + 1));
    let then = page(&one);
    let anchor = one.applied();
    assert!(one.execute(StateOp::Cut { anchor }).is_none());
    let job = run(&mut one);
    edit(&mut one, Edit::Set(0, 0xee));
    let done = one.finish(job);
    let offer = hash(&mut one, done);
    assert_eq!(offer.0, anchor);
    let mut late = replica();
    fetch(&mut late, std::slice::from_mut(&mut one), offer);
    assert!(is_installed(install(&mut late).as_ref()));
    assert_eq!(page(&late), then);
}

#[test]
fn the_job_of_a_cancelled_operation_has_no_reply() {
    let mut one = replica().with_blocking_jobs();
    let anchor = one.applied();
    let asked = [
        StateOp::Cut { anchor },
        StateOp::Gather { session: SESSION },
    ];
    let dropped = [
        StateOp::Forget { anchor },
        StateOp::Abandon { session: SESSION },
    ];
    for (asked, dropped) in asked.into_iter().zip(dropped) {
        assert!(one.execute(asked.clone()).is_none());
        let first = run(&mut one);
        assert!(one.execute(dropped).is_none());
        // A repeated operation is answered only by its own job.
        assert!(one.execute(asked).is_none());
        let second = run(&mut one);
        assert!(one.finish(first).is_none());
        assert!(one.finish(second).is_some());
    }
    assert!(one.execute(StateOp::Cut { anchor }).is_none());
    let job = run(&mut one);
    begin(&mut one);
    assert!(one.finish(job).is_none(), "it is of another history");
}

#[test]
fn a_deserialization_panic_is_a_state_machine_failure() {
    let mut one = replica();
    edit(&mut one, Edit::Append(UNREADABLE.to_vec()));
    let offer = cut(&mut one);
    let mut late = replica();
    let before = late.applied();
    fetch(&mut late, std::slice::from_mut(&mut one), offer);
    match install(&mut late) {
        Some(StateDone::Failed { at, text }) => {
            assert_eq!((at, &text[..]), (before, "it cannot be read"));
        }
        other => panic!("{other:?}"),
    }
    assert!(late.has_failed());

    // An unreadable checkpoint is skipped.
    let anchor = one.applied();
    let tree = one.peek_tree();
    let begun = late.begin_from(GENESIS, Some(Fork { anchor, tree }), anchor.index);
    match begun {
        StateDone::Begun {
            restored: None,
            stepped_over,
            ..
        } => assert_eq!(stepped_over, anchor.index),
        other => panic!("{other:?}"),
    }
    assert_eq!(page(&late), b"");
}

#[test]
fn a_serialization_error_fails_the_snapshot_and_keeps_the_state() {
    let mut one = replica().with_blocking_jobs();
    edit(&mut one, Edit::Append(UNWRITABLE.to_vec()));
    let anchor = one.applied();
    assert!(one.execute(StateOp::Cut { anchor }).is_none());
    let job = run(&mut one);
    assert_eq!(job.failure(), Some("it cannot be written"));
    let done = one.finish(job);
    assert!(matches!(done, Some(StateDone::NotCut { anchor: at }) if at == anchor));
    assert_eq!(page(&one), UNWRITABLE, "the state is unchanged");
}

#[test]
fn a_serialized_state_with_trailing_bytes_is_refused() {
    struct ShortRead;

    impl OpaqueMachine for ShortRead {
        type Command = ();
        type Outcome = ();
        type Query = ();
        type Answer = ();
        type State = u64;

        fn name(&self) -> &str {
            "short-read"
        }

        fn apply(&self, _: &mut u64, _: &ApplyContext<'_>, (): ()) {}

        fn query(&self, _: &u64, (): ()) {}

        fn write(number: &u64, to: &mut dyn io::Write) -> io::Result<()> {
            to.write_all(&number.to_be_bytes())
        }

        fn read(from: &mut dyn io::Read) -> io::Result<u64> {
            let mut half = [0; 4];
            from.take(4).read_exact(&mut half)?;
            Ok(u32::from_be_bytes(half).into())
        }
    }

    let mut replica = Replica::new(Arc::new(Typed(Arc::new(ShortRead))));
    replica.execute(StateOp::Begin { genesis: GENESIS });
    let kind = <ShortRead as StateMachine>::OPAQUE.unwrap();
    let refused = kind.wake(&replica.peek_tree()).unwrap_err();
    assert_eq!(refused.to_string(), "4 bytes of the state were not read");
    let nothing = kind.wake(&replica.peek_tree().without_opaque());
    assert_eq!(nothing.unwrap_err().to_string(), "there is no state");
}
