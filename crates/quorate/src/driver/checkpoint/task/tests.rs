//! Tests of the checkpoint task on real files, without a driver.
#![allow(clippy::unwrap_used)] // All of it is tests.

use quorate_core::Term;
use tokio::time::timeout;

use super::*;
use crate::model::metrics::Meters;

const GENESIS: GenesisId = GenesisId([3; 16]);
const PATIENCE: Duration = Duration::from_secs(60);

fn state(index: u64, items: u32) -> Counted {
    let mut tree = Tree::new(salt(GENESIS));
    for item in 0..items {
        tree.insert(&item.to_be_bytes(), &[7; 100]).unwrap();
    }
    let anchor = Cursor::new(Term(1), Index(index));
    Counted {
        fork: Fork { anchor, tree },
        commands: None,
    }
}

#[tokio::test]
async fn a_checkpoint_shows_its_progress_and_can_be_cancelled_for_a_required_one() {
    let directory = tempfile::tempdir().unwrap();
    let (told, mut outcomes) = mpsc::channel(4);
    let options = CheckpointOptions {
        policy: CheckpointPolicy::ONLY_RESTORED,
        accept_older: false,
        opaque: None,
    };
    let meter = CheckpointMeter::new(&Meters::default(), "test");
    let group = GroupId([1; 16]);
    let (checkpoint_task, checkpoint_handle) =
        CheckpointTask::start(directory.path(), group, "test", options, meter, told);
    assert!(checkpoint_task.load(GENESIS, false));
    let (_, begun) = outcomes.recv().await.unwrap();
    assert!(matches!(begun, Outcome::Found { state: None, .. }));
    let mut status = checkpoint_handle.shown;

    // While others write it rests after every few of its slices.
    assert!(checkpoint_task.write(state(10, 200_000), false));
    let is_halfway = |shown: &Checkpoints| {
        checkpoint_task.note_writes();
        matches!(shown.activity, Activity::InProgress { done, of, .. } if 0 < done && done < of)
    };
    timeout(PATIENCE, status.wait_for(is_halfway))
        .await
        .unwrap()
        .unwrap();
    checkpoint_task.cancel();
    assert!(checkpoint_task.write(state(20, 10), true));
    for (index, expected) in [(10, false), (20, true)] {
        let (_, written) = timeout(PATIENCE, outcomes.recv()).await.unwrap().unwrap();
        let Outcome::Written { anchor, kept } = written else {
            panic!("{written:?}");
        };
        assert_eq!((anchor.index, kept), (Index(index), expected));
    }
    let kept = status.borrow().kept.clone();
    let cursors: Vec<Index> = kept.iter().map(|one| one.about.cursor.index).collect();
    assert_eq!(cursors, [Index(20)]);
    checkpoint_task.close().await.unwrap();
}
