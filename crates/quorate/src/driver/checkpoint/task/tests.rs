//! Tests of the checkpoint task on real files, without a driver.
#![allow(clippy::unwrap_used)] // All of it is tests.

use quorate_core::Term;
use quorate_state::replica::salt;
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

async fn start(
    directory: &Path,
    is_default_policy: bool,
) -> (
    CheckpointTask,
    CheckpointHandle,
    mpsc::Receiver<GroupOutcome>,
) {
    let (told, mut outcomes) = mpsc::channel(4);
    let options = CheckpointOptions {
        policy: CheckpointPolicy::ONLY_RESTORED,
        choices: CheckpointChoices {
            accept_older: false,
            is_default_policy,
        },
        opaque: None,
        watch: Arc::default(),
        memory: Arc::default(),
    };
    let meter = CheckpointMeter::new(&Meters::default(), "test");
    let group = GroupId([1; 16]);
    let (checkpoint_task, checkpoint_handle) =
        CheckpointTask::start(directory, group, "test", options, meter, told);
    assert!(checkpoint_task.load(GENESIS, false));
    let (_, begun) = outcomes.recv().await.unwrap();
    assert!(matches!(begun, Outcome::Found { state: None, .. }));
    (checkpoint_task, checkpoint_handle, outcomes)
}

#[tokio::test]
async fn a_checkpoint_shows_its_progress_and_can_be_cancelled_for_a_required_one() {
    let directory = tempfile::tempdir().unwrap();
    let (checkpoint_task, checkpoint_handle, mut outcomes) = start(directory.path(), false).await;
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

#[tokio::test]
async fn prepared_sections_are_deleted_with_their_restore_and_reused_by_its_checkpoint() {
    let directory = tempfile::tempdir().unwrap();
    let (task, _handle, mut outcomes) = start(directory.path(), true).await;
    let parts = directory.path().join(GENESIS.to_string()).join("chunk");
    let files = || {
        let entries = std::fs::read_dir(&parts).into_iter().flatten().flatten();
        let whole = entries.filter(|it| !it.file_name().to_string_lossy().contains('#'));
        Vec::from_iter(
            whole.filter_map(|it| Some((it.path(), it.metadata().ok()?.modified().ok()?))),
        )
    };
    let whole = state(20, 50_000);
    let sections = whole.fork.tree.sections().count();
    for (prefix, expected) in [
        (Some(20_000), None),
        (None, Some(0)),
        (Some(50_000), Some(sections - 1)),
    ] {
        task.discard_prepared();
        let prefix = prefix.map(|items| state(20, items).fork.tree);
        let expected = expected.unwrap_or_else(|| prefix.as_ref().unwrap().sections().count() - 1);
        prefix
            .into_iter()
            .for_each(|prefix| task.prepare(prefix, None));
        let began = Instant::now();
        while files().len() != expected {
            assert!(began.elapsed() < PATIENCE);
            tokio::task::yield_now().await;
        }
    }
    let prepared = files();
    task.cancel();
    assert!(task.write(whole.clone(), true));
    let (cost, written) = (
        outcomes.recv().await.unwrap().1,
        outcomes.recv().await.unwrap().1,
    );
    assert!(matches!(cost, Outcome::Cost { bytes } if bytes > whole.fork.tree.bytes()));
    assert!(matches!(written, Outcome::Written { kept: true, .. }));
    let stored = files();
    assert!(stored.len() == sections && prepared.iter().all(|it| stored.contains(it)));
    task.close().await.unwrap();
}

#[test]
fn the_verification_for_a_request_shows_as_activity_and_reports_its_progress() {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().max_blocking_threads(1).build();
    runtime.unwrap().block_on(verify_on_a_held_disk());
}

async fn verify_on_a_held_disk() {
    let directory = tempfile::tempdir().unwrap();
    let (task, handle, mut outcomes) = start(directory.path(), false).await;
    let mut next = async || timeout(PATIENCE, outcomes.recv()).await.unwrap().unwrap().1;
    assert!(task.write(state(10, 1_000), false));
    assert!(matches!(next().await, Outcome::Written { kept: true, .. }));

    // The task's accesses to the disk wait for the only blocking thread.
    let (release, held) = std::sync::mpsc::sync_channel::<()>(0);
    tokio::task::spawn_blocking(move || held.recv());
    let mut status = handle.shown.clone();
    task.report_headway();
    handle.scrubs.try_send(()).unwrap();
    let is_busy = status.wait_for(|shown| shown.activity != Activity::Idle);
    timeout(PATIENCE, is_busy).await.unwrap().unwrap();
    drop(release);
    assert!(matches!(next().await, Outcome::Scrub(Scrub::Advanced)));
    assert!(matches!(next().await, Outcome::Scrub(Scrub::Finished)));
    assert_eq!(status.borrow().activity, Activity::Idle);
    task.close().await.unwrap();
}
