//! [`Sim`], the description of one simulation.

use std::{fmt, ops::Range, pin::Pin, rc::Rc, time::Duration};

use crate::{
    Fault, FaultKind, Host, Result,
    fault::{self, Planned},
    limits::{FINISH_TIME, HOSTS, SHRINK_TIME, STEP_TIME},
};

pub(crate) type Program = Rc<dyn Fn(Host) -> Pin<Box<dyn Future<Output = Result>>>>;

/// The hosts and the faults of a simulation. [`check`](crate::check) passes a new one to your
/// function for each run.
///
/// All programs run on one thread, so they can share an `Rc<RefCell<_>>` in which they record what
/// a client then checks. Create it in that function.
pub struct Sim {
    seed: u64,
    pub(crate) hosts: Vec<Spec>,
    pub(crate) script: Vec<Planned>,
    random: Vec<(Vec<FaultKind>, Duration)>,
    pub(crate) finish_time: Duration,
    pub(crate) step_time: Duration,
    pub(crate) shrink_time: Duration,
    pub(crate) shown_group: usize,
}

/// One host with its program.
pub(crate) struct Spec {
    pub(crate) name: String,
    /// The host's place among those that one call has added, and their number.
    pub(crate) place: (usize, usize),
    pub(crate) is_client: bool,
    pub(crate) program: Program,
}

impl Sim {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            hosts: Vec::new(),
            script: Vec::new(),
            random: Vec::new(),
            finish_time: FINISH_TIME,
            step_time: STEP_TIME,
            shrink_time: SHRINK_TIME,
            shown_group: 0,
        }
    }

    /// Returns the seed of this run.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Adds a host that runs `program` at the start, and again after each crash.
    ///
    /// Any panic fails the run, even if it is caught. If the program returns, all of its tasks end.
    /// An error during a fault, or within 30 s after one, restarts it a second later, as a
    /// supervisor would. Any other error fails the run, and so does one that keeps recurring.
    ///
    /// # Panics
    /// If the name is taken or is not made of `a-z`, `0-9` and `-`, or after 254 hosts.
    pub fn host<F>(&mut self, name: &str, program: impl Fn(Host) -> F + 'static)
    where
        F: Future<Output = Result> + 'static,
    {
        self.add(name.to_owned(), (0, 1), false, boxed(program));
    }

    /// Adds the hosts `{prefix}-0`, `{prefix}-1` and so on, each as with [`Self::host`].
    pub fn hosts<F>(&mut self, prefix: &str, count: usize, program: impl Fn(Host) -> F + 'static)
    where
        F: Future<Output = Result> + 'static,
    {
        let program = boxed(program);
        for index in 0..count {
            let name = format!("{prefix}-{index}");
            self.add(name, (index, count), false, Rc::clone(&program));
        }
    }

    /// Adds a host whose program must succeed. The run ends when all clients have returned, and
    /// fails if that is before a scripted fault, or before all random ones.
    ///
    /// # Panics
    /// As [`Self::host`].
    pub fn client<F>(&mut self, name: &str, program: impl Fn(Host) -> F + 'static)
    where
        F: Future<Output = Result> + 'static,
    {
        self.add(name.to_owned(), (0, 1), true, boxed(program));
    }

    /// Lets the seed draw faults of some of these kinds, which all end within `during`. One begins
    /// every 0.5 to 3 s on average, and lasts for 0.1 to 20 s. If the kinds include pauses, half of
    /// the seeds also pause the hosts in turn, for 4 s up to a quarter of `during`, at most 20 s.
    ///
    /// # Panics
    /// If `during` exceeds a week.
    #[track_caller]
    pub fn random_faults(&mut self, kinds: &[FaultKind], during: Duration) {
        fault::check_end(during);
        self.random.push((kinds.to_vec(), during));
    }

    /// Adds a fault for a span of simulated time. [`Host::inject`] starts one from a program.
    ///
    /// # Panics
    /// If the span is empty, or ends after a week.
    #[track_caller]
    pub fn script(&mut self, time: Range<Duration>, fault: Fault) {
        fault::check_end(time.end);
        assert!(!time.is_empty(), "the {fault} has the empty span {time:?}");
        self.script.push(Planned { time, fault });
    }

    /// Sets the simulated time that the clients have after the last fault, or after the start if
    /// there is none. The default is 2 minutes.
    pub fn finish_within(&mut self, time: Duration) {
        self.finish_time = time;
    }

    /// Sets the real time after which a run fails if its simulated time stands still. The default
    /// is 1 minute. The thread of such a run cannot be stopped.
    pub fn stuck_after(&mut self, time: Duration) {
        self.step_time = time;
    }

    /// Sets the real time after which the search for fewer faults starts no further run. The
    /// default is 30 s.
    pub fn shrink_within(&mut self, time: Duration) {
        self.shrink_time = time;
    }

    /// Selects the group whose roles the report, the page and [`Host::leader`] show. Groups count
    /// from 0, the default, in the order in which they are first opened.
    pub fn show_group(&mut self, number: usize) {
        self.shown_group = number;
    }

    /// Returns all faults by their start, and the time by which they have ended.
    pub(crate) fn plan(&self) -> (Vec<Planned>, Duration) {
        let hosts = Vec::from_iter(self.hosts.iter().map(|it| (&*it.name, it.is_client)));
        let mut plan = self.script.clone();
        for (number, (kinds, during)) in (0..).zip(&self.random) {
            plan.extend(fault::draw((self.seed, number), kinds, *during, &hosts));
        }
        plan.sort_by_key(|it| it.time.start);
        let ends = plan.iter().map(|it| it.time.end);
        let end = ends.chain(self.random.iter().map(|it| it.1)).max();
        (plan, end.unwrap_or_default())
    }

    fn add(&mut self, name: String, place: (usize, usize), is_client: bool, program: Program) {
        let is_valid = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
        assert!(
            !name.is_empty() && name.bytes().all(is_valid) && name != "localhost",
            "{name:?} is no name for a host: use a-z, 0-9 and -, as in a URL"
        );
        let is_new = self.hosts.iter().all(|it| it.name != name);
        assert!(is_new, "two hosts have the name {name}: rename one");
        assert!(
            self.hosts.len() < HOSTS,
            "a simulation has at most {HOSTS} hosts"
        );
        self.hosts.push(Spec {
            name,
            place,
            is_client,
            program,
        });
    }
}

fn boxed<F: Future<Output = Result> + 'static>(program: impl Fn(Host) -> F + 'static) -> Program {
    Rc::new(move |host| Box::pin(program(host)))
}

impl fmt::Debug for Sim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sim(seed {}, {} hosts)", self.seed, self.hosts.len())
    }
}
