//! One run of a host's program, on a runtime of its own whose clock is paused.
//!
//! The runtime has one blocking thread, which tokio starts for a job and ends when no job is left.
//! That thread waits at its start until no task can run, and the runtime then waits for its end.
//! So blocking jobs run in order, take no simulated time, and never run beside a task. This holds
//! for the jobs of any library.
//!
//! tokio does not tell when its next timer is due, but it moves a paused clock there. A long step
//! therefore ends as soon as the clock has moved, before any task runs, and the host rests until
//! the simulation has reached that time. A clock cannot go back, so a message must wait as long.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    rc::Rc,
    sync::{Arc, Condvar, Mutex, MutexGuard},
    task::{Context, Poll, Waker},
    time::Duration,
};

use quorate_env::unstable::{Delivery, Locked as _};
use tokio::{
    runtime::{Builder, Runtime},
    task::{JoinHandle, LocalSet},
    time::{Instant, advance, sleep},
};

use crate::{
    Host, Result,
    limits::{STACK_BYTES, STEP},
    logs,
    sim::Program,
    world::{self, Boot},
};

pub(crate) struct Process {
    boot: Arc<Boot>,
    runtime: Runtime,
    main: LocalSet,
    task: JoinHandle<Result>,
    blocking: Arc<Blocking>,
    clock_watch: Arc<ClockWatch>,
    /// The simulated time up to which the program has run.
    pub(crate) until: Duration,
    /// The length of the current pause, which the runtime's clock has not followed yet.
    pub(crate) paused: Duration,
}

impl Process {
    pub(crate) fn start(host: Host, program: &Program) -> io::Result<Self> {
        let (boot, blocking) = (Arc::clone(&host.boot), Arc::<Blocking>::default());
        let clock_watch = Arc::default();
        let runtime = runtime(&boot, &blocking, &clock_watch)?;
        let (main, program) = (LocalSet::new(), Rc::clone(program));
        let task = main.spawn_local(async move { program(host).await });
        let paused = Duration::ZERO;
        Ok(Self {
            boot,
            runtime,
            main,
            task,
            blocking,
            clock_watch,
            until: Duration::ZERO,
            paused,
        })
    }

    /// Delivers what has arrived, and runs the tasks for one step, which ends at their next timer
    /// or after `longest`. Returns the program's result once it has one.
    pub(crate) fn step(
        &mut self,
        inbox: Vec<Delivery>,
        now: Duration,
        longest: Duration,
    ) -> Option<Result> {
        let paused = std::mem::take(&mut self.paused);
        world::enter(Some(&self.boot));
        let took = self.runtime.block_on(self.main.run_until(async {
            if !paused.is_zero() {
                advance(paused).await;
            }
            inbox.into_iter().for_each(|deliver| deliver());
            // The paused clock moves on only when no task can run.
            if longest == STEP {
                sleep(STEP).await;
                return STEP;
            }
            self.clock_watch.next_move(longest).await
        }));
        self.until = now + took;
        world::enter(None);
        let cx = &mut Context::from_waker(Waker::noop());
        match self
            .task
            .is_finished()
            .then(|| Pin::new(&mut self.task).poll(cx))?
        {
            Poll::Ready(Ok(result)) => Some(result),
            // The panic hook has failed the run already, unless the program has replaced it.
            _ => {
                let (host, message) = (self.boot.process.host, "see its output above".to_owned());
                self.boot
                    .world
                    .state()
                    .fail(Some(host), "a panic".to_owned(), message);
                Some(Ok(()))
            }
        }
    }

    /// Drops all tasks. The host is marked first, so that their destructors, whose order varies,
    /// reach neither another host nor the disk.
    pub(crate) fn kill(self) {
        self.boot.world.state().hosts[self.boot.process.host].is_running = false;
        world::enter(Some(&self.boot));
        self.blocking.set(Thread::Free);
        let context = self.runtime.enter();
        drop((self.main, self.task, context));
        drop(self.runtime);
        world::enter(None);
    }
}

fn runtime(
    boot: &Arc<Boot>,
    blocking: &Arc<Blocking>,
    clock_watch: &Arc<ClockWatch>,
) -> io::Result<Runtime> {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(
        &boot.rng().draw().to_le_bytes(),
    ));
    builder
        .max_blocking_threads(1)
        .thread_keep_alive(Duration::ZERO);
    builder.thread_stack_size(STACK_BYTES / 4);
    let [named, started, stopped, idle] = [(); 4].map(|()| Arc::clone(blocking));
    // tokio asks for the name while it queues the first job, so no step can miss that job.
    builder.thread_name_fn(move || {
        named.set(Thread::Waiting);
        "quorate-testkit-job".to_owned()
    });
    let boot = Arc::clone(boot);
    builder.on_thread_start(move || {
        world::enter(Some(&boot));
        logs::capture();
        started.wait_while(Thread::Waiting);
    });
    builder.on_thread_stop(move || stopped.set(Thread::Absent));
    builder.on_thread_park(move || {
        if *idle.lock() == Thread::Waiting {
            idle.set(Thread::Running);
            idle.wait_while(Thread::Running);
        }
    });
    let clock_watch = Arc::clone(clock_watch);
    builder.on_thread_unpark(move || clock_watch.wake_if_moved());
    builder.build()
}

/// The start and the waker of a long step.
#[derive(Default)]
struct ClockWatch(Mutex<Option<(Instant, Waker)>>);

impl ClockWatch {
    /// Waits until the runtime's clock moves, by at most `longest`, and returns by how much.
    async fn next_move(&self, longest: Duration) -> Duration {
        let began = Instant::now();
        let mut limit = pin!(sleep(longest));
        poll_fn(|cx| {
            if !began.elapsed().is_zero() {
                return Poll::Ready(());
            }
            *self.lock() = Some((began, cx.waker().clone()));
            limit.as_mut().poll(cx)
        })
        .await;
        began.elapsed().clamp(STEP, longest)
    }

    fn wake_if_moved(&self) {
        if let Some((_, waker)) = self.lock().take_if(|(began, _)| !began.elapsed().is_zero()) {
            waker.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<(Instant, Waker)>> {
        self.0.locked()
    }
}

/// The state of a runtime's blocking thread.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Thread {
    #[default]
    Absent,
    Waiting,
    Running,
    /// The runtime is shutting down, and no thread waits any more.
    Free,
}

#[derive(Default)]
struct Blocking {
    thread: Mutex<Thread>,
    changed: Condvar,
}

impl Blocking {
    fn lock(&self) -> MutexGuard<'_, Thread> {
        self.thread.locked()
    }

    fn set(&self, next: Thread) {
        let mut thread = self.lock();
        if *thread != Thread::Free {
            *thread = next;
        }
        self.changed.notify_all();
    }

    fn wait_while(&self, state: Thread) {
        drop(self.changed.wait_while(self.lock(), |it| *it == state));
    }
}
