//! Runs a group for a moment, to leave a backup with some history.

use std::{path::Path, time::Duration};

use quorate::{
    Bootstrap, GroupKey, Network,
    backup::{Backup, BackupOptions, store::StoreConfig},
    history::BoxError,
};

const COLOURS: [&str; 5] = ["Red", "Green", "Blue", "Black", "White"];
const THINGS: [&str; 7] = ["kettle", "lamp", "chair", "mug", "rug", "clock", "vase"];

/// Writes `count` documents, rewrites every fifth and removes every tenth.
pub(crate) async fn write(directory: &Path, count: usize) -> Result<(), BoxError> {
    if directory.exists() {
        return Err(format!("{} exists: name a new directory", directory.display()).into());
    }
    let net = Network::builder("sample").without_rendezvous();
    let net = net.build().await?;
    let group = net.group(GroupKey::named("kv"));
    let group = group.bootstrap(Bootstrap::Expect(1)).open().await?;
    group.when().caught_up().await?;
    let options = BackupOptions::new(StoreConfig::directory(directory));
    let backup = Box::pin(Backup::start(&group, options.segment(100))).await?;
    backup.flush().await?;

    let documents = group.map::<Vec<u8>, Vec<u8>>(super::MAP);
    let name = |number: usize| format!("item-{number:03}").into_bytes();
    for number in 0..count {
        let text = format!("{} {}", COLOURS[number % 5], THINGS[number % 7]);
        documents.insert(name(number), text.into_bytes()).await?;
    }
    for number in (0..count).step_by(5) {
        match number % 10 {
            0 => documents.remove(name(number)).await?,
            _ => documents.insert(name(number), b"Sold out".into()).await?,
        };
    }
    backup.flush().await?;
    backup.close(Duration::from_secs(10)).await;
    net.close().await;
    Ok(())
}
