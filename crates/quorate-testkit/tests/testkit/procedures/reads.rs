//! The reads on which a closure depends.

use quorate::{KeyRange, prelude::*, procedure::Procedure, unstable::procedure::overview};
use quorate_testkit::check;
use tokio::time::sleep;

use crate::common::{Peer, millis, secs};

const ROWS: Named<Map<u8, ()>> = Named::new("rows");
const DONE: Named<Counter> = Named::new("done");
/// Takes a way to read, and the number of rows to take from 10, 20 and 30.
const READ: Procedure<(String, usize)> = Procedure::new("read");

#[test]
fn a_closure_conflicts_only_with_what_it_has_read() {
    check(0..1, |sim| {
        sim.client("peer", |host| async move {
            let peer = Peer::start(&host).await?;
            let (procedures, rows) = (peer.group.procedures(), peer.group.collection(ROWS));
            procedures.add(READ, move |tx, _, (way, steps)| {
                let rows = tx.collection(ROWS);
                let items = match way.as_str() {
                    "reverse" => tx.view(&rows)?.range(&KeyRange::all().reverse()),
                    "snapshot" => tx.snapshot_view(&rows)?.iter(),
                    _ => tx.view(&rows)?.iter(),
                };
                items.take(steps).for_each(drop);
                host.work(secs(1));
                tx.defer((way != "only").then(|| tx.collection(DONE).add(1)));
                Ok(())
            });
            let mut expected = 0;
            for (way, steps, written, conflicts) in [
                ("forward", 0, 5, false),
                ("forward", 1, 5, true),
                ("forward", 1, 10, true),
                ("forward", 1, 11, false),
                ("forward", 3, 31, false),
                ("forward", 4, 31, true),
                ("reverse", 2, 20, true),
                ("reverse", 2, 19, false),
                ("reverse", 1, 31, true),
                ("snapshot", 4, 20, false),
                ("only", 4, 20, false),
            ] {
                rows.clear().await?;
                rows.extend([10, 20, 30].map(|key| (key, ()))).await?;
                let call = tokio::spawn(procedures.call(READ, (way.to_owned(), steps)));
                sleep(millis(500)).await;
                rows.insert(written, ()).await?;
                call.await??;
                expected += u64::from(conflicts);
                let seen = overview(&procedures, &peer.group.snapshot(Read::Local).await?);
                assert_eq!(
                    seen.procedures[0].conflicts, expected,
                    "{way} {steps} {written}"
                );
            }
            Ok(())
        });
    });
}
