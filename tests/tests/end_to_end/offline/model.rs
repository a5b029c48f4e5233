//! Seeded restarts without a quorum, after clean stops and crashes and with wrong clocks.
//!
//! Every write has its own key, so the final state tells at which cursor each write was committed.
//! A last known state must hold exactly the writes up to its cursor.

use std::time::Duration;

use quorate::{Cursor, Read, offline::LastKnown};

use super::{Peers, items};
use crate::common::{poll_until, soon};

const SEED: u64 = 1;
const ROUNDS: u64 = 4;
const DAY: Duration = Duration::from_secs(86_400);

struct Run {
    peers: Peers,
    dice: blake3::OutputReader,
    keys: u64,
    seen: Vec<LastKnown>,
}

impl Run {
    fn below(&mut self, end: u8) -> u8 {
        let mut byte = [0];
        self.dice.fill(&mut byte);
        byte[0] % end
    }

    /// Starts writes through random peers, without waiting for their results.
    fn start_writes(&mut self) {
        for _ in 0..20 + self.below(100) {
            let through = usize::from(self.below(3));
            self.keys += 1;
            let map = self.peers.group(through).map::<u64, u64>("n");
            tokio::spawn(map.insert(self.keys, self.keys));
        }
    }

    /// Restarts peer `i`, which is cut off, and checks its last known state.
    async fn restart(&mut self, i: usize) {
        let before = soon(self.peers.group(i).last_known()).await.unwrap();
        let has_record = self.peers.recorded(i) > Cursor::ZERO;
        let is_clean = self.below(2) == 0 || !has_record;
        self.peers.stop(i, is_clean).await;
        let floor = match is_clean {
            true => before.snapshot.cursor(),
            false => self.peers.recorded(i),
        };
        // Moving the recorded time is the same as moving the clock the other way.
        let days = i128::from(self.below(3)) - 1;
        self.peers.edit_records(i, |fields| {
            let wall: i128 = fields[4].parse().unwrap();
            fields[4] = (wall - days * DAY.as_millis() as i128).to_string();
        });
        let known = soon(self.peers.restart(i).await.last_known()).await;
        let known = known.unwrap();
        let case = format!("peer {i}, clean: {is_clean}, days: {days}, {:?}", known.age);
        assert!(known.snapshot.cursor() >= floor, "{case}");
        assert_eq!(known.age >= DAY, days == 1, "{case}");
        self.seen.extend([before, known]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_last_known_state_is_a_prefix_of_the_committed_writes() {
    let mut run = Run {
        peers: Peers::start().await,
        dice: blake3::Hasher::new()
            .update(&SEED.to_le_bytes())
            .finalize_xof(),
        keys: 0,
        seen: Vec::new(),
    };
    for _ in 0..ROUNDS {
        for i in 0..3 {
            run.start_writes();
            run.keys += 1;
            run.peers.write(i, run.keys, run.keys).await;
            if run.below(2) == 0 {
                soon(run.peers.group(i).checkpoint()).await.unwrap();
            }
        }
        for i in 0..3 {
            // The contact must have removed the day that a wrong clock has added.
            soon(run.peers.cluster.caught_up(i)).await.unwrap();
            assert!(soon(run.peers.group(i).last_known()).await.unwrap().age < DAY);
            // A crash must not bring that day back.
            poll_until(|| run.peers.recorded_age(i).is_none_or(|age| age < DAY)).await;
        }
        run.start_writes();
        run.peers.cluster.partition(&[&[0], &[1], &[2]]);
        run.start_writes();
        for i in 0..3 {
            run.restart(i).await;
        }
        run.peers.cluster.heal();
    }
    let group = run.peers.group(0);
    let last = soon(group.map::<u64, u64>("n").view(Read::Linearizable)).await;
    let last = last.unwrap();
    for known in &run.seen {
        let is_included = |(key, _): &(u64, u64)| {
            let created = last.entry(key).unwrap().unwrap().created;
            created.is_none_or(|it| it.cursor <= known.snapshot.cursor())
        };
        let expected = last.iter().map(Result::unwrap).filter(is_included);
        assert_eq!(items(known), Vec::from_iter(expected));
    }
}
