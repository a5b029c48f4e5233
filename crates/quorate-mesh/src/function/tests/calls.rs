//! The behaviour of calls while the network works.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::{StreamExt as _, future::join_all, stream};
use tokio::{sync::Semaphore, time::timeout};

use super::*;
use crate::{
    PayloadError, PeerFilter,
    limits::{CALL_PAYLOAD, CALL_QUEUE, CALL_WINDOW, CONNECTION_IDLE},
};

const SHORT: Duration = Duration::from_secs(2);
const COUNT: Function<u32, u32> = Function::new("count").timeout(PATIENT);

#[tokio::test(start_paused = true)]
async fn a_handler_sees_its_caller_whether_remote_or_local() {
    const GREET: Function<String, String> = Function::new("greet");
    let fixture = Fixture::memory(2).await;
    let handler = fixture.mesh(0).handler(&GREET);
    let _handler = handler
        .serve(async |context, greeting| {
            assert_eq!(context.caller_info().unwrap().id(), context.caller());
            Ok(format!("{greeting} {}", context.caller()))
        })
        .unwrap();
    for mesh in [fixture.mesh(0), fixture.mesh(1)] {
        let reply = mesh.caller(&GREET).call(&"hello".to_owned()).await;
        assert_eq!(reply, Ok(format!("hello {}", mesh.peer())));
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_a_handler_until_its_deadline() {
    let fixture = Fixture::memory(2).await;
    let caller = fixture.mesh(0).caller(&WHO);
    let waiting = spawn_call(caller.clone());
    let expected = CallError::Unavailable(UnavailableCause::NoHandler);
    assert_eq!(caller.timeout(SHORT).call(&()).await, Err(expected));
    let _handler = serve_who(&fixture, 1);
    assert_eq!(waiting.await.unwrap(), Ok(1));
}

#[tokio::test(start_paused = true)]
async fn consecutive_calls_of_any_caller_share_one_stream() {
    let fixture = Fixture::memory(2).await;
    let (mesh, _handler) = (fixture.mesh(0), serve_who(&fixture, 1));
    for _ in 0..10 {
        assert_eq!(mesh.caller(&WHO).call(&()).await, Ok(1));
    }
    let pool = &mesh.service::<Functions>().pool;
    assert_eq!(pool.idle_streams(fixture.mesh(1).peer()), 1);
}

#[tokio::test(start_paused = true)]
async fn an_unused_connection_is_released_and_a_later_call_dials_again() {
    let fixture = Fixture::memory(2).await;
    let (mesh, _handler) = (fixture.mesh(0), serve_who(&fixture, 1));
    let pool = &mesh.service::<Functions>().pool;
    for _ in 0..2 {
        assert_eq!(mesh.caller(&WHO).call(&()).await, Ok(1));
        timeout(CONNECTION_IDLE * 4, mesh.closed())
            .await
            .unwrap_err();
        assert_eq!(pool.idle_streams(fixture.mesh(1).peer()), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn closing_the_peer_ends_a_waiting_call() {
    let fixture = Fixture::memory(1).await;
    let caller = fixture.mesh(0).caller(&WHO).timeout(Duration::MAX);
    let (result, ()) = tokio::join!(caller.call(&()), fixture.mesh(0).close());
    assert_eq!(
        result,
        Err(CallError::Unavailable(UnavailableCause::Closed))
    );
}

#[tokio::test(start_paused = true)]
async fn an_application_error_or_a_panic_never_fails_over() {
    const FAIL: Function<bool, (), u8> = Function::new("fail").idempotent().concurrency(1);
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    let fixture = Fixture::memory(3).await;
    let _handlers = [1, 2].map(|index| {
        let handler = fixture.mesh(index).handler(&FAIL);
        let handler = handler.serve(async |_, panics| {
            RUNS.fetch_add(1, Ordering::SeqCst);
            assert!(!panics, "on request");
            Err(7)
        });
        handler.unwrap()
    });
    sees(fixture.mesh(0), "fail", 2).await;
    let caller = fixture.mesh(0).caller(&FAIL);
    for _ in 0..3 {
        let error = caller.call(&true).await.unwrap_err();
        assert!(
            error.to_string().ends_with("panicked: on request"),
            "{error}"
        );
        assert_eq!(caller.call(&false).await, Err(CallError::Application(7)));
    }
    assert_eq!(RUNS.load(Ordering::SeqCst), 6);
}

#[tokio::test(start_paused = true)]
async fn deadlines_and_cancellation_reach_the_handler() {
    let fixture = Fixture::memory(2).await;
    let (handler, mut starts) = serve_silently(fixture.mesh(1), 1);
    let (caller, peer) = (fixture.mesh(0).caller(&WHO), fixture.mesh(1).peer());
    let unknown = |cause| Err(CallError::Unknown { peer, cause });
    sees(fixture.mesh(0), "who", 1).await;

    let call = spawn_call(caller.clone().timeout(SHORT));
    let context = starts.recv().await.unwrap();
    assert!(context.remaining() > SHORT / 2 && context.remaining() <= SHORT);
    assert_eq!(call.await.unwrap(), unknown(UnknownCause::Deadline));
    within(context.cancelled()).await;

    let call = spawn_call(caller.clone());
    let context = starts.recv().await.unwrap();
    assert!(!context.is_cancelled());
    call.abort();
    timeout(SHORT, context.cancelled()).await.unwrap();

    let call = spawn_call(caller);
    let context = starts.recv().await.unwrap();
    drop(handler);
    assert_eq!(call.await.unwrap(), unknown(UnknownCause::HandlerStopped));
    assert!(context.is_cancelled());
    sees(fixture.mesh(0), "who", 0).await;
}

#[tokio::test(start_paused = true)]
async fn calls_beyond_the_limit_wait_and_run_once() {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    static RUNNING: Semaphore = Semaphore::const_new(3);
    let fixture = Fixture::memory(2).await;
    let handler = fixture.mesh(1).handler(&COUNT).concurrency(3);
    let handler = handler.serve(async |_, number| {
        let _running = RUNNING.try_acquire().unwrap();
        RUNS.fetch_add(1, Ordering::SeqCst);
        let work = timeout(Duration::from_millis(50), std::future::pending::<()>());
        work.await.unwrap_err();
        Ok(number)
    });
    let _handler = handler.unwrap();
    let caller = fixture.mesh(0).caller(&COUNT);
    let numbers: Vec<u32> = (0..2 * CALL_QUEUE as u32).collect();
    let replies = join_all(numbers.iter().map(|number| caller.call(number))).await;
    let replies: Vec<u32> = replies.into_iter().map(Result::unwrap).collect();
    assert_eq!(replies, numbers);
    assert_eq!(RUNS.load(Ordering::SeqCst), numbers.len());
}

#[tokio::test(start_paused = true)]
async fn a_full_handler_is_reported_as_busy_or_passed_over() {
    let fixture = Fixture::memory(3).await;
    let (handler, mut starts) = serve_silently(fixture.mesh(0), 1);
    let _held = spawn_call(fixture.mesh(1).caller(&WHO));
    starts.recv().await.unwrap();
    let caller = fixture.mesh(0).caller(&WHO);
    let busy = CallError::Unavailable(UnavailableCause::Busy);
    assert_eq!(caller.clone().timeout(SHORT).call(&()).await, Err(busy));
    let _other = serve_who(&fixture, 2);
    assert_eq!(caller.call(&()).await, Ok(2));
    assert_eq!(handler.running(), 1);
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_spread_by_load() {
    let fixture = Fixture::memory(4).await;
    let mut handlers = [1, 2, 3].map(|index| serve_silently(fixture.mesh(index), 64));
    sees(fixture.mesh(0), "who", 3).await;
    let _calls = [(); 12].map(|()| spawn_call(fixture.mesh(0).caller(&WHO)));
    for (_, starts) in &mut handlers {
        for _ in 0..4 {
            timeout(SHORT, starts.recv()).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn both_sides_can_require_tags() {
    let fixture = Fixture::memory(3).await;
    let tagged = |key| PeerFilter::any().has_tag(key);
    let _own = serve_who(&fixture, 0);
    let handler = fixture.mesh(1).handler(&WHO).require(tagged("paid"));
    let _handler = handler.serve(async |_, ()| Ok(1)).unwrap();
    let caller = fixture.mesh(0).caller(&WHO).require(tagged("gpu"));
    let (hasty, unavailable) = (caller.clone().timeout(SHORT), CallError::Unavailable);
    assert_eq!(
        hasty.call(&()).await,
        Err(unavailable(UnavailableCause::NoMatch))
    );
    fixture.mesh(1).catalog().set_tag("gpu", "yes").unwrap();
    assert_eq!(
        hasty.call(&()).await,
        Err(unavailable(UnavailableCause::Denied))
    );
    fixture.mesh(0).catalog().set_tag("paid", "yes").unwrap();
    assert_eq!(caller.call(&()).await, Ok(1));
    assert_eq!(caller.handlers().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn calling_all_handlers_gives_one_result_each() {
    let fixture = Fixture::memory(3).await;
    let caller = fixture.mesh(0).caller(&WHO).timeout(SHORT);
    let none = CallError::Unavailable(UnavailableCause::NoHandler);
    assert_eq!(caller.call_all(&()).await.unwrap_err(), none);
    let _handlers = [0, 1].map(|index| serve_who(&fixture, index));
    let _silent = serve_silently(fixture.mesh(2), 1);
    sees(fixture.mesh(0), "who", 3).await;
    let results: Vec<_> = caller.call_all(&()).await.unwrap().collect().await;
    let (peer, cause) = (fixture.mesh(2).peer(), UnknownCause::Deadline);
    assert_eq!(
        results[2..],
        [(peer, Err(CallError::Unknown { peer, cause }))]
    );
    for index in [0, 1] {
        assert!(results.contains(&(fixture.mesh(index).peer(), Ok(index))));
    }
}

#[tokio::test(start_paused = true)]
async fn streamed_replies_keep_their_order_and_end_with_an_error() {
    let fixture = Fixture::memory(2).await;
    let handler = fixture.mesh(1).handler(&COUNT).serve_stream(|_, count| {
        let failure = (count == 3).then(|| Err("three".to_owned()));
        stream::iter((0..count).map(Ok).chain(failure))
    });
    let _handler = handler.unwrap();
    let caller = fixture.mesh(0).caller(&COUNT);
    for count in [0, CALL_WINDOW / 2, CALL_WINDOW, 1_000, 1] {
        let replies: Vec<_> = caller.call_stream(&count).collect().await;
        assert_eq!(replies, (0..count).map(Ok).collect::<Vec<_>>());
    }
    let replies: Vec<_> = caller.call_stream(&3).skip(2).collect().await;
    assert_eq!(
        replies,
        [Ok(2), Err(CallError::Application("three".into()))]
    );
    let error = caller.call(&1).await.unwrap_err();
    assert!(error.to_string().contains("call_stream"), "{error}");

    let _single = serve_who(&fixture, 1);
    let replies = fixture.mesh(0).caller(&WHO).call_stream(&());
    assert_eq!(replies.collect::<Vec<_>>().await, [Ok(1)]);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_caller_pauses_an_endless_stream_and_dropping_it_cancels() {
    static PRODUCED: AtomicUsize = AtomicUsize::new(0);
    let fixture = Fixture::memory(2).await;
    let (started, mut starts) = mpsc::channel(1);
    let handler = fixture.mesh(1).handler(&COUNT);
    let handler = handler.serve_stream(move |context, _| {
        started.try_send(context).unwrap();
        stream::repeat_with(|| Ok(PRODUCED.fetch_add(1, Ordering::SeqCst) as u32))
    });
    let _handler = handler.unwrap();
    let mut replies = fixture.mesh(0).caller(&COUNT).call_stream(&0);
    assert_eq!(replies.next().await, Some(Ok(0)));
    let context = starts.recv().await.unwrap();
    timeout(SHORT, context.cancelled()).await.unwrap_err();
    assert_eq!(PRODUCED.load(Ordering::SeqCst), CALL_WINDOW as usize);
    drop(replies);
    timeout(SHORT, context.cancelled()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn oversized_and_undecodable_values_cost_one_call() {
    const FILL: Function<u32, Bytes> = Function::new("fill");
    let fixture = Fixture::memory(2).await;
    let (mesh, handler) = (fixture.mesh(0), fixture.mesh(1).handler(&FILL));
    let fill = async |_, size| Ok(vec![0xff; size as usize].into());
    let _handler = handler.serve(fill).unwrap();

    let bytes = mesh.caller(&Function::<Bytes, Bytes>::new("fill"));
    let error = bytes.call(&vec![0; CALL_PAYLOAD].into()).await.unwrap_err();
    assert!(matches!(
        error,
        CallError::Request(PayloadError::TooLarge { .. })
    ));
    let error = bytes.call(&"no number".into()).await.unwrap_err();
    assert!(matches!(error, CallError::Rejected { .. }) && !error.may_have_run());

    let text = mesh.caller(&Function::<u32, String>::new("fill"));
    let error = text.call(&1).await.unwrap_err();
    assert!(
        error.to_string().contains("cannot decode the reply"),
        "{error}"
    );
    let error = text.call(&(CALL_PAYLOAD as u32)).await.unwrap_err();
    assert!(error.to_string().contains("the limit is") && error.may_have_run());

    let largest = CALL_PAYLOAD - 4;
    let reply = mesh.caller(&FILL).call(&(largest as u32)).await;
    assert_eq!(reply.unwrap().len(), largest);
}

#[tokio::test(start_paused = true)]
async fn a_handler_needs_a_free_valid_name_and_a_slot() {
    let fixture = Fixture::memory(1).await;
    let serve = |function| {
        fixture
            .mesh(0)
            .handler(&function)
            .serve(async |_, ()| Ok(0))
    };
    let first = serve(WHO).unwrap();
    assert_eq!(serve(WHO).unwrap_err(), ServeError::Duplicate("who".into()));
    assert_eq!(fixture.mesh(0).caller(&WHO).call(&()).await, Ok(0));
    drop(first);
    assert_eq!(
        serve(WHO.concurrency(0)).unwrap_err(),
        ServeError::ZeroConcurrency
    );
    assert!(matches!(
        serve(Function::new("")),
        Err(ServeError::Record(_))
    ));
    drop(serve(WHO.concurrency(u32::MAX)).unwrap());
}
