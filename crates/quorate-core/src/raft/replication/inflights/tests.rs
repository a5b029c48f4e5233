//! Tests of the window size and the timeout.

use super::*;

const MAX_TIMEOUT: Duration = Duration::from_millis(200);

fn empty() -> Inflights {
    Inflights::new(Time(1))
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[test]
fn no_more_frames_are_on_their_way_than_may_be() {
    let mut one = empty();
    let mut sent = 0;
    while one.has_room() {
        sent += 1;
        one.sent(Index(sent), 10, Time(1), MAX_TIMEOUT);
    }
    assert_eq!(sent as usize, limits::INFLIGHT_FRAMES);
    one.answered(Index(1), Time(2), MAX_TIMEOUT);
    assert!(one.has_room());
}

#[test]
fn no_more_bytes_are_on_their_way_than_may_be_but_for_the_last_frame() {
    let mut one = empty();
    let (mut last, mut bytes) = (0, 0);
    while one.has_room() {
        last += 1;
        bytes += limits::WINDOW_LEAST - 1;
        one.sent(Index(last), limits::WINDOW_LEAST - 1, Time(1), MAX_TIMEOUT);
    }
    assert!((limits::WINDOW_FIRST..limits::WINDOW_FIRST + limits::WINDOW_LEAST).contains(&bytes));
    one.answered(Index(last - 1), Time(2), MAX_TIMEOUT);
    assert_eq!(one.bytes, limits::WINDOW_LEAST - 1);
    one.answered(Index(last), Time(3), MAX_TIMEOUT);
    assert!(one.is_empty() && one.bytes == 0);
}

#[test]
fn a_slow_link_is_given_as_long_as_it_was_seen_to_take() {
    let mut one = empty();
    let slow = MAX_TIMEOUT * 3;
    let mut now = Time(1);
    one.sent(Index(9), 10, now, MAX_TIMEOUT);
    one.sent(Index(20), 10, now, MAX_TIMEOUT);
    // The sample counts from the first transmission.
    assert!(one.timed_out(now.after(MAX_TIMEOUT)));
    now = now.after(slow);
    one.answered(Index(9), now, MAX_TIMEOUT);
    assert!(!one.timed_out(Time(now.after(slow * 2).0 - 1)));
    assert!(one.timed_out(now.after(slow * 2)));
    // Fast responses shorten the timeout again.
    for index in 20..30 {
        one.answered(Index(index), now, MAX_TIMEOUT);
        one.sent(Index(index + 1), 10, now, MAX_TIMEOUT);
    }
    assert!(one.timed_out(now.after(MAX_TIMEOUT)));
}

/// A link of `rate` bytes per second with a round trip of `delay`. The follower answers at once,
/// and the leader always has more to send.
struct Way {
    inflights: Inflights,
    now: Time,
    rate: u64,
    delay: Duration,
    last: u64,
    /// When the link is next idle.
    free: Time,
    /// The responses in flight.
    answers: VecDeque<(Time, Index)>,
    /// The longest queueing delay so far.
    queue: Duration,
    /// The sizes of entries that each make an append, in turn. Without any, entries are small.
    entries: Vec<usize>,
}

impl Way {
    fn new(rate: u64, delay: Duration) -> Self {
        Self {
            inflights: empty(),
            now: Time(1),
            rate,
            delay,
            last: 0,
            free: Time(1),
            answers: VecDeque::new(),
            queue: Duration::ZERO,
            entries: Vec::new(),
        }
    }

    /// Sends for the given time, and returns the acknowledged bytes.
    fn run(&mut self, time: Duration) -> u64 {
        let end = self.now.after(time);
        let mut answered = 0;
        self.queue = Duration::ZERO;
        loop {
            while self.inflights.has_room() {
                let entry = (self.last as usize).checked_rem(self.entries.len());
                let bytes = entry.map_or(self.inflights.append(), |turn| self.entries[turn]);
                self.last += 1;
                self.inflights
                    .sent(Index(self.last), bytes, self.now, MAX_TIMEOUT);
                self.queue = self.queue.max(self.free.since(self.now));
                let busy = bytes as u64 * 1_000_000_000 / self.rate;
                self.free = self.free.max(self.now).after(Duration::from_nanos(busy));
                let answer = self.free.after(self.delay);
                self.answers.push_back((answer, Index(self.last)));
            }
            let (at, upto) = self.answers.pop_front().expect("something is on its way");
            if at > end {
                self.answers.push_front((at, upto));
                return answered;
            }
            let before = self.inflights.bytes;
            self.now = at;
            // Nothing is lost, but the leader cannot know that yet.
            let early = self.inflights.timed_out(at) && at.since(Time(1)) > Duration::from_secs(1);
            assert!(!early, "taken for lost after {at:?}");
            self.inflights.answered(upto, at, MAX_TIMEOUT);
            answered += (before - self.inflights.bytes) as u64;
        }
    }
}

#[test]
fn a_slow_way_is_kept_busy_and_what_comes_last_does_not_wait_for_long() {
    for (rate, delay) in [(1 << 20, 1), (1 << 20, 80), (10 << 20, 1), (10 << 20, 100)] {
        let mut way = Way::new(rate, millis(delay));
        way.run(Duration::from_secs(2));
        // This also holds after the base delay was measured again.
        for _ in 0..5 {
            let seconds = 9;
            let answered = way.run(Duration::from_secs(seconds));
            assert!(
                answered > rate * seconds * 8 / 10,
                "{rate} {delay}: {answered}"
            );
            assert!(way.queue < millis(320), "{rate} {delay}: {:?}", way.queue);
        }
    }
}

#[test]
fn a_fast_way_is_given_all_there_may_be() {
    let mut way = Way::new(1 << 30, millis(20));
    way.run(millis(500));
    assert_eq!(way.inflights.size, limits::INFLIGHT_BYTES);
    let answered = way.run(Duration::from_secs(20));
    let full = limits::INFLIGHT_BYTES as u64 * 20 * 1_000 / 20;
    assert!(answered > full * 8 / 10, "{answered} of {full}");
}

#[test]
fn an_answer_to_what_was_sent_twice_tells_no_delay() {
    let mut one = empty();
    one.sent(Index(1), 10, Time(1), MAX_TIMEOUT);
    one.answered(Index(1), Time(1).after(millis(50)), MAX_TIMEOUT);
    one.clear();
    let again = Time(1).after(millis(60));
    one.sent(Index(1), 10, again, MAX_TIMEOUT);
    one.answered(Index(1), again.after(millis(1)), MAX_TIMEOUT);
    assert_eq!(one.quickest[0], millis(50));
}

/// Returns a window of the maximum size.
fn large() -> (Inflights, Time) {
    let mut way = Way::new(1 << 30, millis(20));
    way.run(millis(500));
    way.inflights.clear();
    (way.inflights, way.now)
}

#[test]
fn one_queue_halves_the_window_once() {
    let (mut one, now) = large();
    let first = one.highest.0;
    for index in 1..5 {
        one.sent(Index(first + index), 10, now, MAX_TIMEOUT);
    }
    let late = now.after(millis(150));
    for index in 1..5 {
        one.answered(Index(first + index), late, MAX_TIMEOUT);
    }
    assert_eq!(one.size, limits::INFLIGHT_BYTES / 2);
}

#[test]
fn a_long_silence_halves_the_window_once_and_a_new_link_resets_it() {
    let (mut one, mut now) = large();
    let next = Index(one.highest.0 + 1);
    for _ in 0..10 {
        one.sent(next, 10, now, MAX_TIMEOUT);
        now = now.after(MAX_TIMEOUT * 100);
        assert!(one.timed_out(now));
        one.clear();
    }
    assert_eq!(one.size, limits::INFLIGHT_BYTES / 2);
    one.relink(now);
    assert_eq!(
        (one.size, one.threshold),
        (limits::WINDOW_FIRST, limits::INFLIGHT_BYTES)
    );
    // The lost entries are resent, and give samples like any others.
    one.sent(Index(1), limits::WINDOW_FIRST, now, MAX_TIMEOUT);
    one.answered(Index(1), now.after(millis(1)), MAX_TIMEOUT);
    assert_eq!(one.size, 2 * limits::WINDOW_FIRST);
}

#[test]
fn a_way_that_became_longer_is_known_once_the_window_is_least() {
    let (mut one, mut now) = large();
    for _ in 0..200 {
        let next = Index(one.highest.0 + 1);
        let bytes = one.size;
        one.sent(next, bytes, now, MAX_TIMEOUT);
        now = now.after(millis(170));
        one.answered(next, now, MAX_TIMEOUT);
    }
    assert_eq!(one.size, limits::INFLIGHT_BYTES);
}

/// Makes a few small writes, and returns the time after them.
fn write(one: &mut Inflights, mut now: Time, count: u32) -> Time {
    for _ in 0..count {
        let next = Index(one.highest.0 + 1);
        one.sent(next, 1_000, now, MAX_TIMEOUT);
        now = now.after(millis(20));
        one.answered(next, now, MAX_TIMEOUT);
        now = now.after(millis(200));
    }
    now
}

#[test]
fn few_small_writes_say_nothing_of_what_a_window_may_be() {
    let (mut one, now) = large();
    write(&mut one, now, 500);
    assert_eq!(one.threshold, limits::INFLIGHT_BYTES);
    let mut new = empty();
    write(&mut new, Time(1), 40);
    assert_eq!(new.size, limits::WINDOW_FIRST);
}

#[test]
fn an_entry_that_fills_the_window_is_followed_by_only_one_more() {
    let mut one = empty();
    one.sent(Index(1), limits::WINDOW_FIRST, Time(1), MAX_TIMEOUT);
    assert!(one.has_room());
    one.sent(Index(2), limits::WINDOW_FIRST, Time(1), MAX_TIMEOUT);
    assert!(!one.has_room());
}

#[test]
fn large_entries_keep_a_link_busy() {
    const RATE: u64 = 5_000_000;
    let mut shares = Vec::new();
    for entries in [vec![330_000, 55_000], vec![400_000], vec![1_000_000]] {
        for delay in [20, 50, 80] {
            let mut way = Way::new(RATE, millis(delay));
            way.entries = entries.clone();
            shares.push(way.run(Duration::from_secs(60)) * 100 / (60 * RATE));
        }
    }
    assert!(shares.iter().all(|percent| *percent >= 90), "{shares:?}");
}

#[test]
fn hashes_that_wait_at_the_follower_shrink_the_window_only_beyond_their_lead() {
    let (mut one, mut now) = (empty(), Time(1));
    let lead = MAX_TIMEOUT * LEAD_TIMEOUTS;
    let mut size_after = |index: u64, took: Duration| {
        one.sent_hash(Index(index), one.size, now, MAX_TIMEOUT);
        now = now.after(took);
        one.answered(Index(index), now, MAX_TIMEOUT);
        one.size
    };
    let mut size = size_after(1, millis(1));
    // These answers take more than one epoch.
    for index in 2..40 {
        let next = size_after(index, lead);
        assert!(next >= size, "{next} after {size}");
        size = next;
    }
    assert_eq!(size_after(40, lead * 2), size / 2);
}
