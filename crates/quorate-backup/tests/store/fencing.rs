//! The lease: one writer, takeover, fencing and several histories. Time is virtual.

use std::time::Duration;

use quorate_backup::{Reader, Retention, Role, StoreError, Target, Writer, testing::Faults};
use quorate_core::{GroupId, Index};

use crate::model::*;

/// Polls the writers once a second, each with its applied index. Returns the first second in which
/// the last one holds the lease.
async fn poll_for(seconds: u64, writers: &[(&Writer, u64)]) -> Option<u64> {
    for second in 0..seconds {
        let mut role = None;
        for (writer, applied) in writers {
            role = Some(writer.poll(Index(*applied)).await.unwrap());
        }
        if role == Some(Role::Writer) {
            return Some(second);
        }
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    None
}

#[tokio::test(start_paused = true)]
async fn one_of_several_members_that_start_together_writes() {
    for seed in 0..20 {
        let memory = Memory::new();
        let start = async |member: u64| {
            let (store, config) = memory.faulty(seed * 3 + member);
            store.set(Faults {
                jitter: Duration::from_millis(50),
                lost_replies: 0.3,
                ..Faults::default()
            });
            let writer = open(&config.retries(20), HISTORY, &member.to_string()).await;
            writer.poll(Index(1)).await.unwrap()
        };
        let roles = futures::future::join_all((0..3).map(start)).await;
        assert_eq!(
            roles.iter().filter(|it| **it == Role::Writer).count(),
            1,
            "seed {seed}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_standby_follows_a_writer_that_is_faster_than_its_round_trip() {
    let memory = Memory::new();
    let near = fill(&memory.config(), 20).await;
    let (store, config) = memory.faulty(0);
    store.set(Faults {
        latency: Duration::from_millis(200),
        ..Faults::default()
    });
    let writing = async {
        for index in 21..1_000 {
            append(&near, index..=index).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let following = async {
        let distant = open(&config, HISTORY, "b").await;
        for _ in 0..3 {
            let stored = near.position().log;
            let role = distant.poll(Index(20)).await.unwrap();
            assert!(matches!(role, Role::Standby { .. }), "{role:?}");
            assert!(distant.position().log >= stored);
        }
    };
    tokio::select! {
        () = Box::pin(writing) => panic!("the standby read for as long as the writer wrote"),
        () = Box::pin(following) => {}
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_group_writes_and_lists_nothing() {
    let (store, config) = Memory::new().faulty(0);
    let (a, b) = (fill(&config, 20).await, open(&config, HISTORY, "b").await);
    let before = store.counts();
    assert_eq!(poll_for(100, &[(&a, 20), (&b, 20)]).await, None);
    assert_eq!(
        (store.counts().puts, store.counts().lists),
        (before.puts, before.lists)
    );
}

#[tokio::test(start_paused = true)]
async fn a_standby_takes_over_only_from_a_silent_or_cut_off_writer() {
    let config = Memory::new().config();
    let (a, b) = (fill(&config, 20).await, open(&config, HISTORY, "b").await);
    assert_eq!(poll_for(60, &[(&a, 25), (&b, 25)]).await, None);
    assert!(poll_for(60, &[(&b, 25)]).await.unwrap() <= TIMEOUT.as_secs());
    append(&b, 21..=25).await.unwrap();
    assert!(poll_for(60, &[(&b, 25), (&a, 30)]).await.unwrap() <= TIMEOUT.as_secs());
    a.release().await.unwrap();
    assert_eq!(poll_for(1, &[(&b, 25)]).await, Some(0));
    let restarted = open(&config, HISTORY, "b").await;
    assert_eq!(poll_for(1, &[(&restarted, 25)]).await, Some(0));
    assert_eq!(poll_for(60, &[(&restarted, 25), (&b, 25)]).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_paused_writer_is_fenced_even_after_the_journal_was_truncated() {
    for truncate in [false, true] {
        let memory = Memory::new();
        let (store, config) = memory.faulty(0);
        let paused = fill(&config, 20).await;
        let next = open(&memory.config(), HISTORY, "b").await;
        poll_for(60, &[(&next, 30)]).await.unwrap();
        append(&next, 21..=22).await.unwrap();
        if truncate {
            next.reader()
                .prune(&Retention::default(), false)
                .await
                .unwrap();
            assert_eq!(memory.names("journal/").await.len(), 2);
        }
        assert!(matches!(
            append(&paused, 21..=30).await,
            Err(StoreError::Fenced)
        ));
        assert!(matches!(
            snapshot(&paused, 30).await,
            Err(StoreError::Fenced)
        ));
        assert_eq!(store.counts().deletes, 0);
        append(&next, 23..=24).await.unwrap();
        let reader = assert_all_points_restore(&memory.config()).await;
        assert_eq!(ranges(&reader), [(5, 24)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_reply_is_recognized_as_a_commit() {
    let memory = Memory::new();
    let (store, config) = memory.faulty(0);
    let writer = open(&config, HISTORY, "a").await;
    store.set(Faults {
        lost_replies: 0.5,
        ..Faults::default()
    });
    while !matches!(writer.poll(Index(0)).await, Ok(Role::Writer)) {}
    while writer.add_configuration(configuration()).await.is_err() {}
    for index in 1..=20 {
        while append(&writer, index..=index).await.is_err() {}
    }
    assert_eq!(memory.names("journal/").await.len(), 22);
    assert_eq!(memory.names("segment/").await.len(), 20);
}

#[tokio::test(start_paused = true)]
async fn a_new_history_waits_for_all_members_of_the_old_one() {
    let config = Memory::new().config();
    let (a, b) = (fill(&config, 40).await, open(&config, HISTORY, "b").await);
    let restored = open(&config, OTHER_HISTORY, "a").await;
    assert_eq!(
        poll_for(100, &[(&a, 40), (&b, 40), (&restored, 99)]).await,
        None
    );
    assert_eq!(poll_for(100, &[(&b, 40), (&restored, 99)]).await, None);
    assert!(matches!(
        snapshot(&restored, 50).await,
        Err(StoreError::Fenced)
    ));
    poll_for(100, &[(&restored, 99)]).await.unwrap();

    let reader = Reader::open(&config).await.unwrap();
    assert_eq!(restore(&reader, Target::Latest).await.unwrap(), 40);
    restored.add_configuration(configuration()).await.unwrap();
    snapshot(&restored, 50).await.unwrap();
    reader.prune(&Retention::default(), false).await.unwrap();
    assert_eq!(restore(&reader, Target::Latest).await.unwrap(), 50);
    assert_eq!(restore(&reader, Target::Time(time(33))).await.unwrap(), 33);
    let older = reader.plan(Some(HISTORY), Target::Latest).await.unwrap();
    follow(&reader, &older).await.unwrap();
    assert!(matches!(
        b.poll(Index(40)).await,
        Ok(Role::OtherHistory { .. })
    ));
}

#[tokio::test]
async fn a_store_of_another_group_or_without_conditional_creates_is_refused() {
    let memory = Memory::new();
    fill(&memory.config(), 10).await;
    let (before, mut other) = (memory.contents().await, info(OTHER_HISTORY));
    other.group = GroupId([4; 16]);
    let refused = Writer::open(&memory.config(), other, "b", TIMEOUT).await;
    assert!(matches!(refused, Err(StoreError::OtherGroup { .. })));
    let (store, config) = memory.faulty(0);
    store.set(Faults {
        ignore_create: true,
        ..Faults::default()
    });
    let refused = Writer::open(&config, info(HISTORY), "b", TIMEOUT).await;
    assert!(matches!(refused, Err(StoreError::NoConditionalCreate(_))));
    assert_eq!(memory.contents().await, before);
}

#[tokio::test(start_paused = true)]
async fn a_returning_old_history_neither_keeps_the_store_nor_becomes_the_default() {
    let config = Memory::new().config();
    let old = fill(&config, 40).await;
    let new = open(&config, OTHER_HISTORY, "b").await;
    poll_for(100, &[(&new, 50)]).await.unwrap();
    new.add_configuration(configuration()).await.unwrap();
    snapshot(&new, 50).await.unwrap();
    assert_eq!(
        poll_for(100, &[(&old, 40)]).await,
        None,
        "it has nothing to add"
    );
    assert!(old.lease_step(Index(45)).unwrap().needs_quorum);
    poll_for(100, &[(&old, 45)]).await.unwrap();
    append(&old, 41..=45).await.unwrap();

    let plan = old.reader().plan(None, Target::Latest).await.unwrap();
    assert_eq!(plan.history.id, OTHER_HISTORY);
    assert!(plan.warnings[0].contains("older history"));
    assert_eq!(poll_for(1, &[(&old, 45), (&new, 50)]).await, Some(0));
}
