//! A member without a quorum: its last known state and its outbox.

mod last_known;
mod model;
mod outbox;
mod outbox_version;

use std::{
    fs,
    path::PathBuf,
    time::{Duration, UNIX_EPOCH},
};

use quorate::{Cursor, Group, Position, data_dir, offline::LastKnown, testing::Cluster};
use tempfile::TempDir;

use crate::common::{PATIENCE, poll_until, short_log, soon};

/// Three durable peers in one process.
struct Peers {
    cluster: Cluster,
    data: TempDir,
}

impl Peers {
    async fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let builder = Cluster::builder(3).memory().data_dirs(data.path());
        let starting = builder.profile(short_log()).timeout(PATIENCE).start();
        let cluster = soon(starting).await.unwrap();
        Self { cluster, data }
    }

    fn group(&self, i: usize) -> Group {
        self.cluster.peer(i).group.clone()
    }

    fn directory(&self, i: usize) -> PathBuf {
        self.data.path().join(i.to_string())
    }

    /// Writes a key through peer `i` exactly once, and waits until all peers have applied it.
    async fn write(&self, i: usize, key: u64, value: u64) -> Cursor {
        let group = self.group(i);
        let client = soon(group.client()).await.unwrap();
        let done = soon(client.write(group.map("n").insert(key, value))).await;
        let cursor = done.unwrap().cursor;
        soon(self.cluster.applied(cursor)).await.unwrap();
        cursor
    }

    fn isolate(&mut self, i: usize) {
        self.cluster.partition(&[&[i], &[(i + 1) % 3, (i + 2) % 3]]);
    }

    /// Stops or crashes peer `i`, and waits until its directory is at rest.
    async fn stop(&mut self, i: usize, is_clean: bool) {
        match is_clean {
            true => soon(self.cluster.stop(i)).await,
            false => self.cluster.kill(i),
        }
        poll_until(|| data_dir::hold(&self.directory(i)).is_ok()).await;
    }

    async fn restart(&mut self, i: usize) -> Group {
        soon(self.cluster.restart(i)).await.unwrap();
        self.group(i)
    }

    /// Returns the two copies of peer `i`'s record.
    fn records(&self, i: usize) -> [PathBuf; 2] {
        ["applied-a", "applied-b"].map(|name| self.directory(i).join(name))
    }

    /// Returns the last cursor that peer `i` has recorded as applied and durable.
    fn recorded(&self, i: usize) -> Cursor {
        let cursor = |path| {
            let text = fs::read_to_string(path).ok()?;
            let durable = text.lines().nth(2)?.split(' ').nth(3)?;
            Some(durable.parse::<Position>().ok()?.cursor)
        };
        let cursors = self.records(i).into_iter().filter_map(cursor);
        cursors.max().unwrap_or(Cursor::ZERO)
    }

    /// Returns the age that peer `i` would read from its record now.
    fn recorded_age(&self, i: usize) -> Option<Duration> {
        let read = |path| {
            let text = fs::read_to_string(path).ok()?;
            let field = |line, nth| text.lines().nth(line)?.split(' ').nth(nth)?.parse().ok();
            let wall = UNIX_EPOCH + Duration::from_millis(field(2, 4)?);
            let age = Duration::from_millis(field(2, 5)?) + wall.elapsed().unwrap_or_default();
            Some((field(1, 1)?, age))
        };
        let newest = self.records(i).into_iter().filter_map(read).max();
        newest.map(|(_, age)| age)
    }

    /// Edits the fields of the group's line in both copies of a stopped peer's record.
    fn edit_records(&self, i: usize, edit: impl Fn(&mut [String])) {
        for path in self.records(i).iter().filter(|path| path.exists()) {
            let text = fs::read_to_string(path).unwrap();
            let lines = Vec::from_iter(text.lines());
            let mut fields = Vec::from_iter(lines[2].split(' ').map(str::to_owned));
            edit(&mut fields);
            let body = format!("{}\n{}\n{}\n", lines[0], lines[1], fields.join(" "));
            let check = blake3::hash(body.as_bytes()).to_hex();
            fs::write(path, format!("{body}check {}\n", &check[..32])).unwrap();
        }
    }
}

fn items(known: &LastKnown) -> Vec<(u64, u64)> {
    known.snapshot.iter("n").map(Result::unwrap).collect()
}
