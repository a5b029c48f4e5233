//! A lone voter repairs its checkpoints from its state, so that a restart loses nothing.

use std::{collections::BTreeMap, fs, path::Path};

use quorate::{
    Bootstrap, CheckpointPolicy, Read,
    checkpoints::{Depth, Vault},
    data_dir,
};
use quorate_tests::{Dice, rounds};

use crate::{
    common::{poll_until, soon},
    data_dir::{Directories, Running},
};

/// A fault in a vault, and the way in which the peer learns of it.
#[derive(Clone, Copy, Debug)]
enum Fault {
    RotBeforeRequest,
    RotBeforeVerify,
    /// The peer must notice by itself that this subdirectory is gone.
    Removal(&'static str),
}

/// The writes that were acknowledged.
struct Model {
    values: BTreeMap<u64, String>,
    dice: Dice,
}

impl Model {
    async fn write(&mut self, peer: &Running, count: usize) {
        let map = peer.group.map::<u64, String>("values");
        for _ in 0..count {
            let key = self.dice.below(100) as u64;
            let value = self.dice.below(1_000).to_string().repeat(5_000);
            soon(map.insert(key, value.clone())).await.unwrap();
            self.values.insert(key, value);
        }
    }

    async fn check(&self, peer: &Running) {
        let map = peer.group.map::<u64, String>("values");
        for (key, value) in &self.values {
            let found = soon(map.get(key, Read::Linearizable)).await.unwrap();
            assert!(found.as_ref() == Some(value), "key {key} differs");
        }
    }

    fn flip_bits(&mut self, directory: &Path) {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let mut bytes = fs::read(&path).unwrap();
            let at = self.dice.below(bytes.len());
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }

    /// Causes the fault, and waits until the peer says that it has repaired it.
    async fn suffer(&mut self, fault: Fault, peer: &Running, vault: &Path) {
        let latest = || peer.group.checkpoints().unwrap().latest().unwrap().id;
        let before = latest();
        match fault {
            Fault::RotBeforeRequest => {
                self.flip_bits(&vault.join("chunk"));
                soon(peer.group.checkpoint()).await.unwrap();
                assert!(latest() > before);
            }
            Fault::RotBeforeVerify => {
                self.flip_bits(&vault.join("chunk"));
                let problems = Vault::local(vault).unwrap().verify(Depth::Deep).await;
                assert!(!problems.unwrap().is_empty());
            }
            Fault::Removal(below) => {
                let trash = tempfile::tempdir().unwrap();
                fs::rename(vault.join(below), trash.path().join("gone")).unwrap();
            }
        }
        match fault {
            Fault::Removal("catalog") => poll_until(|| vault.join("catalog").exists()).await,
            _ => poll_until(|| latest() > before).await,
        }
    }
}

async fn start(dirs: &Directories) -> Running {
    let manual = CheckpointPolicy::default();
    dirs.start_with(0, |group| {
        group.bootstrap(Bootstrap::Alone).checkpoints(manual)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn no_damage_to_the_checkpoints_of_a_running_peer_loses_a_write() {
    let dirs = Directories::checkpoint_every(1);
    let mut model = Model {
        values: BTreeMap::new(),
        dice: Dice::from_env(),
    };
    let mut faults = [
        Fault::RotBeforeRequest,
        Fault::RotBeforeVerify,
        Fault::Removal("chunk"),
        Fault::Removal("manifest"),
        Fault::Removal("catalog"),
        Fault::Removal(""),
    ]
    .repeat(rounds(1, 5));
    model.dice.shuffle(&mut faults);
    let mut peer = start(&dirs).await;
    for fault in faults {
        for count in [80, 1] {
            model.write(&peer, count).await;
            soon(peer.group.checkpoint()).await.unwrap();
        }
        poll_until(|| peer.group.status().base.index.0 > 0).await;
        let count = model.dice.below(2);
        model.write(&peer, count).await;
        let (_, vault) = data_dir::vaults(&dirs.directory(0)).unwrap().remove(0);
        model.suffer(fault, &peer, &vault).await;
        peer.net.close().await;
        let problems = Vault::local(&vault)
            .unwrap()
            .verify(Depth::Deep)
            .await
            .unwrap();
        assert!(problems.is_empty(), "{fault:?}: {problems:?}");
        peer = start(&dirs).await;
        model.check(&peer).await;
    }
}
