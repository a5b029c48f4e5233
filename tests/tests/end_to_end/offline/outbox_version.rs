//! The format version of an outbox, which keeps release 0.1.2 from sending a withdrawn write.

use std::{fs, path::PathBuf};

use quorate::{
    Bootstrap, GroupKey, MemoryNetwork, Network, data_dir,
    outbox::{Outbox, WriteState},
};
use redb::{Database, ReadableDatabase as _, TableDefinition};
use tempfile::TempDir;

use crate::common::{poll_until, soon};

/// A member that can be started with and without a group to write to.
struct Laptop {
    data: TempDir,
}

impl Laptop {
    /// Runs `work` on the outbox, and returns the version that the file has afterwards.
    async fn run(
        &self,
        bootstrap: Bootstrap,
        held_version: Option<u32>,
        work: impl AsyncFnOnce(&quorate::Group, &Outbox),
    ) -> u8 {
        let net = Network::builder("laptop").in_process(&MemoryNetwork::new());
        let net = net.data_dir(self.directory()).build().await.unwrap();
        let mut builder = net.group(GroupKey::named("g")).bootstrap(bootstrap);
        if let Some(version) = held_version {
            builder = builder.hold_upgrade(version);
        }
        let group = builder.open().await.unwrap();
        work(&group, &soon(group.outbox()).await.unwrap()).await;
        let version = self.version(&format!("outbox-{}", group.id()));
        net.close().await;
        drop((group, net));
        poll_until(|| data_dir::hold(&self.directory()).is_ok()).await;
        version
    }

    fn directory(&self) -> PathBuf {
        self.data.path().join("member")
    }

    /// Reads the version from a copy, because the outbox has locked its file.
    fn version(&self, file: &str) -> u8 {
        let copy = self.data.path().join("copy");
        fs::copy(self.directory().join(file), &copy).unwrap();
        let database = Database::open(copy).unwrap();
        let header = TableDefinition::<u64, &[u8]>::new("outbox");
        let header = database.begin_read().unwrap().open_table(header).unwrap();
        header.get_owned(0).unwrap().unwrap().value()[0]
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_version_is_2_while_a_withdrawal_is_pending_unless_release_0_1_3_is_held() {
    let data = tempfile::tempdir().unwrap();
    let laptop = Laptop { data };
    let pushed = laptop.run(Bootstrap::Join, None, async |group, outbox| {
        for _ in 0..2 {
            outbox.push("add", group.counter("c").add(1)).await.unwrap();
        }
    });
    assert_eq!(pushed.await, 1);
    let withdrawn = laptop.run(Bootstrap::Join, None, async |_, outbox| {
        outbox.withdraw(outbox.writes()[0].id).await.unwrap();
    });
    assert_eq!(withdrawn.await, 2);

    // The second start finds the file as release 0.1.3 leaves it.
    for (held_version, version) in [(Some(4), 1), (None, 2), (Some(3), 2)] {
        let opened = laptop.run(Bootstrap::Join, held_version, async |_, outbox| {
            assert!(outbox.writes()[0].is_withdrawn);
        });
        assert_eq!(opened.await, version, "{held_version:?}");
    }

    let decided = laptop.run(Bootstrap::Alone, None, async |_, outbox| {
        soon(outbox.wait(outbox.writes()[1].id)).await.unwrap();
        let first = &outbox.writes()[0].state;
        assert!(matches!(first, WriteState::Refused { .. }), "{first:?}");
    });
    assert_eq!(decided.await, 1);
}
