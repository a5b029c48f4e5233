//! Two versions of a task board, and the hosts that run either.
//!
//! Version 2 adds a field, an argument, a procedure, a grant and a migration, and renames the
//! queue of reminders. Its chores have another type.

mod rolling;
mod rules;

use std::{cell::RefCell, rc::Rc, time::Duration};

use futures::future::LocalBoxFuture;
use quorate::{
    Attempt, Cbor, Error, KeyRange,
    access::Grant,
    health::ProblemKind,
    prelude::*,
    procedure::{Procedure, Procedures},
};
use quorate_client::Client;
use quorate_server::{
    App, Context,
    sign_in::{SignIn, Visitor},
};
use quorate_testkit::{Fault, Host, Sim};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::common::{ADMIN, millis, problem, secs, until};

type Outcome<T> = Result<T, TransactError>;

/// The tasks have the ids below this one.
const TASKS: u64 = 6;

/// The times that the migration has visited each task.
const VISITS: Named<Map<u64, u64>> = Named::new("visits");
const REMINDED: Named<Counter> = Named::new("reminded");

mod one {
    use super::*;

    #[derive(Clone, Debug, Default, Serialize, Deserialize)]
    pub(super) struct Task {
        pub(super) edits: u64,
    }

    #[derive(Serialize, Deserialize)]
    struct Edit {
        id: u64,
    }

    pub(super) const BOARD: Named<Map<u64, Cbor<Task>>> = Named::new("tasks");
    pub(super) const DRAFTS: Named<List<Cbor<Task>>> = Named::new("drafts");
    pub(super) const REMINDERS: Named<Queue<u64>> = Named::new("reminders");

    pub(super) fn offer(procedures: &Procedures) {
        procedures.add(Procedure::new("edit"), |tx, _, Edit { id }| {
            let board = tx.collection(BOARD);
            let mut task = tx.view(&board)?.get(&id)?.unwrap_or_default();
            task.edits += 1;
            tx.defer(board.insert(id, task));
            Ok(())
        });
        procedures.on_job(REMINDERS, |tx, _, _| remind(tx));
        procedures.on_job(Named::<Queue<u64>>::new("chores"), |tx, _, _| remind(tx));
    }
}

mod two {
    use super::*;

    #[derive(Clone, Debug, Default, Serialize, Deserialize)]
    pub(super) struct Task {
        pub(super) edits: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub(super) due: Option<u64>,
    }

    #[derive(Serialize, Deserialize)]
    struct Edit {
        id: u64,
        due: Option<u64>,
    }

    pub(super) const BOARD: Named<Map<u64, Cbor<Task>>> = Named::new("tasks");
    pub(super) const DRAFTS: Named<List<Cbor<Task>>> = Named::new("drafts");

    pub(super) fn offer(procedures: &Procedures) {
        procedures.add(Procedure::new("edit"), |tx, _, Edit { id, due }| {
            let board = tx.collection(BOARD);
            let mut task = tx.view(&board)?.get(&id)?.unwrap_or_default();
            task.edits += 1;
            task.due = due.max(task.due);
            tx.defer(board.insert(id, task));
            Ok(())
        });
        procedures.add(Procedure::new("due"), |tx, _, id: u64| {
            let task = tx.view(&tx.collection(BOARD))?.get(&id)?;
            Ok(task.and_then(|task| task.due))
        });
        procedures.on_job(Named::<Queue<u64>>::new("alerts"), |tx, _, _| remind(tx));
        procedures.on_job(Named::<Queue<(u64, u64)>>::new("chores"), |tx, _, _| {
            remind(tx)
        });
        procedures.migrate("visit", |tx, _, first: Option<u64>| {
            let (board, visits) = (tx.collection(BOARD), tx.collection(VISITS));
            let rest = KeyRange::all().at_least(&first.unwrap_or(0));
            let page = tx.view(&board)?.page(&rest, 2)?;
            for (id, _) in page.items {
                let before = tx.view(&visits)?.get(&id)?.unwrap_or(0);
                tx.defer(visits.insert(id, before + 1));
            }
            Ok(page.next)
        });
    }
}

fn remind(tx: &mut Attempt) -> Outcome<()> {
    tx.defer(tx.collection(REMINDED).add(1));
    Ok(())
}

fn app(version: u32) -> App {
    let check = async |_: Context, _: Visitor, name: String| Ok::<_, Error>(name);
    let grants = move |_: Context, _: String| async move {
        let procedures = ["edit", "due"].into_iter().take(version as usize);
        let grant = |name: &str| Grant::Call {
            prefix: name.to_owned(),
        };
        Ok(procedures.map(grant).collect())
    };
    let app = App::new("board")
        .version(&version.to_string())
        .sign_in(SignIn::new(check, grants));
    match version {
        1 => (app.expose(one::BOARD).expose(one::DRAFTS))
            .on_open(|group| one::offer(&group.procedures())),
        _ => (app.expose(two::BOARD).expose(two::DRAFTS))
            .on_open(|group| two::offer(&group.procedures())),
    }
}

/// What each of the three hosts runs at its next start, and what it runs now.
#[derive(Clone, Default)]
struct Fleet(Rc<RefCell<[Slot; 3]>>);

#[derive(Default)]
struct Slot {
    is_upgraded: bool,
    accepts_migrations: bool,
    running: Option<Running>,
}

struct Running {
    version: u32,
    since: Duration,
    work: mpsc::Sender<Work>,
}

/// A future that runs on a host. A group's handle works only with the clock of its own host.
type Work = Box<dyn FnOnce(Group) -> LocalBoxFuture<'static, ()>>;

/// Clears a host's slot when its program ends or crashes.
struct Occupied(Fleet, usize);

impl Drop for Occupied {
    fn drop(&mut self) {
        self.0.0.borrow_mut()[self.1].running = None;
    }
}

impl Fleet {
    fn start(sim: &mut Sim) -> Self {
        let fleet = Self::default();
        let shared = fleet.clone();
        sim.hosts("peer", 3, move |host| shared.clone().serve(host));
        fleet
    }

    async fn serve(self, host: Host) -> quorate_testkit::Result {
        let mut options = host.app_options(80, ADMIN)?;
        let version = {
            let slot = &self.0.borrow()[host.index()];
            options.extend(
                slot.accepts_migrations
                    .then(|| "--accept-unknown-migrations".into()),
            );
            1 + u32::from(slot.is_upgraded)
        };
        let (report, opened) = tokio::sync::oneshot::channel();
        let app = app(version).on_open(move |group| drop(report.send(group.clone())));
        let _occupied = Occupied(self.clone(), host.index());
        let work = async {
            if let Ok(group) = opened.await {
                let (work, mut requests) = mpsc::channel::<Work>(16);
                let since = host.elapsed();
                self.0.borrow_mut()[host.index()].running = Some(Running {
                    version,
                    since,
                    work,
                });
                while let Some(request) = requests.recv().await {
                    request(group.clone()).await;
                }
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            served = app.serve(options, host.stop_requested()) => Ok(served?),
            never = work => never,
        }
    }

    /// Runs `work` on a host. Returns `None` if the host is down, or goes down meanwhile.
    async fn on<T: 'static>(
        &self,
        index: usize,
        work: impl AsyncFnOnce(Group) -> T + 'static,
    ) -> Option<T> {
        let requests = self.0.borrow()[index].running.as_ref()?.work.clone();
        let (reply, result) = tokio::sync::oneshot::channel();
        let work: Work = Box::new(|group| Box::pin(async { drop(reply.send(work(group).await)) }));
        requests.send(work).await.ok()?;
        result.await.ok()
    }

    /// Restarts a host with `version`, and waits until it has caught up.
    async fn deploy(&self, operator: &Host, index: usize, version: u32) {
        self.0.borrow_mut()[index].is_upgraded = version == 2;
        let began = operator.elapsed();
        operator.inject(Fault::stop(&format!("peer-{index}")), secs(2));
        until(async || {
            let since = self.0.borrow()[index].running.as_ref()?.since;
            self.visits(index).await.filter(|_| since > began)
        })
        .await;
    }

    /// Returns how often the migration has visited each task, by a linearizable read.
    async fn visits(&self, index: usize) -> Option<Vec<u64>> {
        let read = async |group: Group| {
            let state = group.snapshot(Read::Linearizable).timeout(secs(1)).await;
            let visits = state.ok()?.iter::<u64, u64>(VISITS.name());
            Some(visits.map(|item| item.unwrap().1).collect())
        };
        self.on(index, read).await?
    }

    /// Returns the message of a problem that any running host has.
    async fn problem(&self, kind: ProblemKind) -> Option<String> {
        for index in 0..3 {
            if let Some(Some(message)) = self.on(index, async move |it| problem(&it, kind)).await {
                return Some(message);
            }
        }
        None
    }

    async fn await_problem(&self, kind: ProblemKind) -> String {
        until(async || self.problem(kind).await).await
    }

    async fn await_end_of(&self, kind: ProblemKind) {
        while self.problem(kind).await.is_some() {
            tokio::time::sleep(millis(100)).await;
        }
    }
}

/// Creates the tasks.
async fn fill(client: &Client) {
    for id in 0..TASKS {
        let edit = async || {
            client
                .call_procedure::<()>("edit", serde_json::json!({"id": id}))
                .await
        };
        until(async || edit().await.ok()).await;
    }
}
