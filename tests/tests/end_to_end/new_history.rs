//! New histories through the library: recovery of one group, and a directory made from a state.

use std::{fs, path::Path};

use quorate::{
    Bootstrap, BuildError, GroupKey, Network, Read,
    data_dir::{self, DataDirError, HistoryError, NewHistory, Recovery},
};

use crate::common::{
    PATIENCE,
    bank::{Ask, Bank, bank, deposit_to},
    fill, poll_until, rendezvous_dir, soon,
};

async fn peer(rendezvous: &Path, data: &Path) -> Result<Network, BuildError> {
    let builder = Network::builder("test")
        .rendezvous(rendezvous)
        .data_dir(data);
    builder.timeout(PATIENCE).build().await
}

/// Closes a peer and waits until it has unlocked its directory.
async fn close(net: Network, data: &Path) {
    net.close().await;
    poll_until(|| !data_dir::is_in_use(data)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_group_with_its_own_machine_is_recovered_and_the_other_is_untouched() {
    let (rendezvous, data) = (rendezvous_dir(), tempfile::tempdir().unwrap());
    let (rendezvous, data) = (rendezvous.path(), data.path());
    let maps = |net: &Network| net.group(GroupKey::named("maps"));
    let net = peer(rendezvous, data).await.unwrap();
    let group = bank(&net).bootstrap(Bootstrap::Alone).open().await.unwrap();
    let other = maps(&net).bootstrap(Bootstrap::Alone).open().await.unwrap();
    group.execute(deposit_to("a", 7)).await.unwrap();
    let client = group.client().await.unwrap().id();
    fill(&other.map("m"), 0..10).await;
    let (bank_id, untouched) = (bank(&net).id(), other.digest().await.unwrap());
    let other_history = other.status().genesis;
    close(net, data).await;

    let several = Recovery::new(data).inspect().await;
    assert!(matches!(several, Err(HistoryError::SeveralGroups { .. })));
    let as_maps = Recovery::new(data).group(bank_id).accept_data_loss().await;
    assert!(matches!(as_maps, Err(HistoryError::OtherMachine { .. })));
    let aside = data_dir::step_aside(data, Some(bank_id)).await;
    assert!(matches!(aside, Err(HistoryError::NeededElsewhere { .. })));
    let recovery = Recovery::new(data).machine(&GroupKey::named("bank"), Bank);
    let (survivor, history) = recovery.accept_data_loss().await.unwrap();
    assert_eq!((survivor.epoch, survivor.genesis), (0, client.genesis));

    let net = peer(rendezvous, data).await.unwrap();
    let group = bank(&net).open().await.unwrap();
    let paid = group.execute(deposit_to("a", 1)).await.unwrap();
    assert_eq!(paid.outcome, Ok(8));
    assert!(paid.cursor > survivor.last);
    assert_eq!(group.query(Ask::Total, Read::Linearizable).await, Ok(8));
    let when = group.when();
    let status = soon(when.holds(|it| it.epoch == history.epoch)).await;
    assert_eq!(status.unwrap().genesis, Some(history.genesis));
    let other = maps(&net).open().await.unwrap();
    let snapshot = other.snapshot(Read::Linearizable).await.unwrap();
    assert_eq!(snapshot.len("m"), 10);
    assert_eq!(other.status().genesis, other_history);
    assert_eq!(other.digest().await.unwrap().digest, untouched.digest);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_becomes_a_new_data_directory_that_others_join() {
    let (rendezvous, root) = (rendezvous_dir(), tempfile::tempdir().unwrap());
    let (rendezvous, data) = (rendezvous.path(), |name: &str| root.path().join(name));
    let maps = |net: &Network| net.group(GroupKey::named("maps"));
    let net = peer(rendezvous, &data("old")).await.unwrap();
    let group = maps(&net).bootstrap(Bootstrap::Alone).open().await.unwrap();
    fill(&group.map("m"), 0..2_000).await;
    let snapshot = group.snapshot(Read::Linearizable).await.unwrap();
    let id = maps(&net).id();
    close(net, &data("old")).await;
    let history = NewHistory::new("test", id, "quorate.collections", snapshot.into());

    // A file in place of the checkpoint directory interrupts the first attempt.
    fs::create_dir(data("new")).unwrap();
    fs::write(data("new/checkpoints"), "").unwrap();
    history.clone().create(&data("new")).await.unwrap_err();
    let refused = peer(rendezvous, &data("new")).await.unwrap_err();
    assert!(matches!(
        refused,
        BuildError::DataDir(DataDirError::Unfinished { .. })
    ));
    fs::remove_file(data("new/checkpoints")).unwrap();
    let later = history.epoch_above(u64::MAX / 2);
    let created = later.create(&data("new")).await.unwrap();
    assert_eq!((created.epoch, created.retired), (u64::MAX / 2 + 1, None));

    let first = peer(rendezvous, &data("new")).await.unwrap();
    let _first = maps(&first).open().await.unwrap();
    let second = peer(rendezvous, &data("joiner")).await.unwrap();
    let joiner = maps(&second)
        .bootstrap(Bootstrap::Join)
        .open()
        .await
        .unwrap();
    let when = joiner.when();
    soon(when.holds(|it| it.epoch == created.epoch))
        .await
        .unwrap();
    let snapshot = joiner.snapshot(Read::Linearizable).await.unwrap();
    assert_eq!(snapshot.len("m"), 2_000);
}
