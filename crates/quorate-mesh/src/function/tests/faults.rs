//! Calls over real QUIC while handlers crash, restart and are partitioned.

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::sync::Notify;

use super::*;
use crate::{function::message::FRAME, limits::CALL_PAYLOAD};

#[tokio::test]
async fn a_crash_during_a_call_is_unknown_unless_the_function_is_idempotent() {
    let mut fixture = Fixture::quic(3).await;
    let (_silent, mut starts) = serve_silently(fixture.mesh(1), 2);
    let once = spawn_call(fixture.mesh(0).caller(&WHO));
    let again = spawn_call(fixture.mesh(0).caller(&WHO.idempotent()));
    for _ in 0..2 {
        within(starts.recv()).await.unwrap();
    }
    let _other = serve_who(&fixture, 2);
    sees(fixture.mesh(0), "who", 2).await;
    let (peer, cause) = (fixture.mesh(1).peer(), UnknownCause::ConnectionLost);
    fixture.kill(1);
    assert_eq!(once.await.unwrap(), Err(CallError::Unknown { peer, cause }));
    assert_eq!(again.await.unwrap(), Ok(2));
}

#[tokio::test]
async fn calls_pass_over_a_dead_handler_and_return_to_it_after_a_restart() {
    let mut fixture = Fixture::quic(3).await;
    let handlers = [1, 2].map(|index| serve_who(&fixture, index));
    sees(fixture.mesh(0), "who", 2).await;
    fixture.kill(1);
    let caller = fixture.mesh(0).caller(&WHO);
    let calls = [(); 8].map(|()| spawn_call(caller.clone()));
    for call in calls {
        assert_eq!(call.await.unwrap(), Ok(2));
    }
    drop(handlers);
    fixture.restart(1).await;
    let _handler = serve_who(&fixture, 1);
    assert_eq!(caller.call(&()).await, Ok(1));

    // This time the caller has an open connection to the run that is killed.
    fixture.kill(1);
    fixture.restart(1).await;
    let _handler = serve_who(&fixture, 1);
    let caller = fixture.mesh(0).caller(&WHO.idempotent());
    assert_eq!(caller.call(&()).await, Ok(1));
}

#[tokio::test]
async fn a_partition_cancels_a_call_and_a_waiting_call_succeeds_after_it_heals() {
    let mut fixture = Fixture::quic(2).await;
    let (silent, mut starts) = serve_silently(fixture.mesh(1), 1);
    let caller = fixture.mesh(0).caller(&WHO);
    let call = spawn_call(caller.clone());
    let context = within(starts.recv()).await.unwrap();
    fixture.partition(&[&[0], &[1]]);
    let (peer, cause) = (fixture.mesh(1).peer(), UnknownCause::ConnectionLost);
    assert_eq!(call.await.unwrap(), Err(CallError::Unknown { peer, cause }));
    within(context.cancelled()).await;
    assert!(!context.remaining().is_zero());

    drop(silent);
    let _handler = serve_who(&fixture, 1);
    let waiting = spawn_call(caller.clone());
    let error = caller.timeout(Duration::from_millis(300)).call(&()).await;
    assert!(matches!(error, Err(CallError::Unavailable(_))), "{error:?}");
    fixture.heal();
    assert_eq!(waiting.await.unwrap(), Ok(1));
}

#[tokio::test]
async fn a_stream_does_not_fail_over_after_its_first_reply() {
    let mut fixture = Fixture::quic(3).await;
    let handler = fixture
        .mesh(1)
        .handler(&WHO)
        .serve_stream(|_, ()| stream::iter((0..5_000).map(Ok)).chain(stream::pending()));
    let _handler = handler.unwrap();
    let mut replies = fixture.mesh(0).caller(&WHO.idempotent()).call_stream(&());
    for expected in 0..5_000 {
        assert_eq!(replies.next().await, Some(Ok(expected)));
    }
    let _other = serve_who(&fixture, 2);
    let (peer, cause) = (fixture.mesh(1).peer(), UnknownCause::ConnectionLost);
    fixture.kill(1);
    let rest: Vec<_> = replies.collect().await;
    assert_eq!(rest, [Err(CallError::Unknown { peer, cause })]);
}

#[tokio::test]
async fn a_shutdown_delivers_running_replies_before_the_peer_closes() {
    const LARGE: Function<(), Bytes> = Function::new("large").timeout(PATIENT);
    static STARTED: Notify = Notify::const_new();
    static RELEASED: Notify = Notify::const_new();
    let mut fixture = Fixture::quic(2).await;
    let handler = fixture.mesh(1).handler(&LARGE).serve(async |_, ()| {
        STARTED.notify_one();
        RELEASED.notified().await;
        Ok(vec![7; CALL_PAYLOAD / 2].into())
    });
    let (handler, caller) = (handler.unwrap(), fixture.mesh(0).caller(&LARGE));
    let call = tokio::spawn(async move { caller.call(&()).await });
    within(STARTED.notified()).await;
    let shutdown = tokio::spawn(handler.shutdown());
    sees(fixture.mesh(0), "large", 0).await;
    RELEASED.notify_one();
    within(shutdown).await.unwrap();
    fixture.stop(1).await;
    assert_eq!(call.await.unwrap().unwrap().len(), CALL_PAYLOAD / 2);
}

#[tokio::test]
async fn a_bad_frame_costs_its_stream_and_not_the_connection() {
    let fixture = Fixture::quic(2).await;
    let _handler = serve_who(&fixture, 1);
    let (mesh, peer) = (fixture.mesh(0), fixture.mesh(1).peer());
    assert_eq!(mesh.caller(&WHO).call(&()).await, Ok(1));
    let connection = mesh.connect(peer, Protocol::Functions).await.unwrap();
    let oversized = (FRAME as u32 + 1).to_be_bytes().to_vec();
    for bytes in [oversized, vec![0, 0, 0, 1, 0xff], vec![0; 4]] {
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        send.write_chunks(&mut [bytes.into()]).await.unwrap();
        within(recv.read_frame(FRAME)).await.unwrap_err();
    }
    assert_eq!(mesh.caller(&WHO).call(&()).await, Ok(1));
    assert!(!connection.is_closed());
}
