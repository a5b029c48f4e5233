//! Calls between peers: in memory with a paused clock, and over QUIC with faults.

mod calls;
mod faults;

use std::time::Duration;

use tokio::sync::mpsc;

use super::*;
use crate::fixture::{Fixture, within};

/// Longer than any test, for calls that must not time out.
const PATIENT: Duration = Duration::from_secs(100);

/// Replies with the number of the handler.
const WHO: Function<(), usize> = Function::new("who").timeout(PATIENT);

fn serve_who(fixture: &Fixture, index: usize) -> Handler {
    let handler = fixture.mesh(index).handler(&WHO);
    handler
        .serve(move |_, ()| async move { Ok(index) })
        .unwrap()
}

/// Serves `WHO` without ever answering, and reports each call that starts.
fn serve_silently(mesh: &Mesh, limit: u32) -> (Handler, mpsc::Receiver<CallContext>) {
    let (started, starts) = mpsc::channel(100);
    let handler = mesh.handler(&WHO).concurrency(limit);
    let handler = handler.serve(move |context, ()| {
        started.try_send(context).unwrap();
        std::future::pending()
    });
    (handler.unwrap(), starts)
}

/// Waits until `mesh` knows exactly `count` handlers of `function`, and suspects none.
async fn sees(mesh: &Mesh, function: &str, count: usize) {
    let seen = mesh.catalog().wait_for(|catalog| {
        let offering = catalog
            .iter()
            .filter(|it| it.functions().contains(function));
        (offering.filter(|it| !it.is_suspected()).count() == count).then_some(())
    });
    within(seen).await.unwrap();
}

fn spawn_call(caller: Caller<(), usize>) -> tokio::task::JoinHandle<Result<usize, CallError>> {
    tokio::spawn(async move { caller.call(&()).await })
}
