//! [`Follower`]: decides when the files in a site's directory are a build, and serves that whole.
//!
//! Nothing announces the end of a copy. A build therefore replaces the served one only after the
//! directory has been quiet for a while, and not while it shows the signs of a stalled copy.
//!
//! Rejected alternative: a marker file that a deployment writes last. `scp -r` has no order, and
//! every existing deployment would stop working.

use std::{
    collections::{BTreeMap, VecDeque},
    path::PathBuf,
    sync::{Arc, Weak},
    time::SystemTime,
};

use bytes::Bytes;
use quorate::{
    health::{Problem, ProblemKind},
    platform::unstable::unblock,
    unstable::problems::{ProblemSource, problem},
};
use quorate_env::unstable as env;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{Refusal, SiteGuard, cache::Cache, files::Files, listing::Listing, names};
use crate::base::limits::{
    COPY_BLOCK, IMMUTABLE_AFTER, REPLACED_SITE_BYTES, SITE_CHANGING, SITE_QUIET,
    SITE_QUIET_IN_DOUBT, SITE_SCAN_INTERVAL,
};

/// What a site serves, and its problem.
pub(super) struct Current(pub(super) watch::Sender<Served>);

#[derive(Clone, Default)]
pub(super) struct Served {
    /// Empty until a build is accepted.
    pub(super) files: Arc<Files>,
    /// The last time at which the directory had exactly these files.
    confirmed: Option<SystemTime>,
    refusal: Option<Refusal>,
    /// Whether the files of the last process are being read. Requests wait for that.
    pub(super) is_starting: bool,
}

pub(super) struct Follower {
    directory: PathBuf,
    guard: Option<Arc<dyn SiteGuard>>,
    served: Served,
    /// The result of the last scan, and the time of the first scan that had it.
    seen: Result<Listing, Refusal>,
    seen_since: Instant,
    /// When the directory was last quiet.
    quiet_at: Instant,
    /// When to judge `seen`, unless it is served.
    judge_at: Option<Instant>,
    /// The replaced files that are being downloaded, oldest first.
    replaced: VecDeque<Arc<Bytes>>,
    cache: Option<Cache>,
}

impl Served {
    pub(super) fn of_program(files: Files) -> Self {
        Self {
            files: Arc::new(files),
            ..Self::default()
        }
    }

    /// Adds the assets of the program's previous version to those of a program. Blocks.
    pub(super) fn resumed(files: &Files, mut cache: Cache) -> Self {
        let files = files.after(&cache.load(files).unwrap_or_default());
        cache.save(&files);
        Self::of_program(files)
    }

    /// Returns true if a copy may have stopped in the middle of this file.
    pub(super) fn may_be_cut(&self, name: &str) -> bool {
        let entry = self.files.listing.entries.get(name);
        entry.is_some_and(|entry| names::is_code(name) && entry.length % COPY_BLOCK == 0)
    }

    /// Returns true if this name can never get other content.
    pub(super) fn is_immutable(&self, name: &str) -> bool {
        if !names::has_hash(name) || self.may_be_cut(name) {
            return false;
        }
        let Some(confirmed) = self.confirmed else {
            // The files of a program cannot be half copied.
            return true;
        };
        let entry = self.files.listing.entries.get(name);
        let age = entry.and_then(|entry| confirmed.duration_since(entry.changed?).ok());
        age.is_some_and(|age| age >= IMMUTABLE_AFTER)
    }
}

impl ProblemSource for Current {
    fn report(&self, problems: &mut Vec<Problem>) {
        if let Some(Refusal { cause, next_step }) = &self.0.borrow().refusal {
            problems.push(problem(ProblemKind::RefusedSite, cause, next_step));
        }
    }
}

impl Follower {
    /// Serves the directory as it is, because no earlier build is known yet. Blocks.
    pub(super) fn new(directory: PathBuf, guard: Option<Arc<dyn SiteGuard>>, now: Instant) -> Self {
        let mut follower = Self {
            seen: Listing::of(&directory, guard.as_deref()),
            directory,
            guard,
            served: Served::default(),
            seen_since: now,
            quiet_at: now,
            judge_at: None,
            replaced: VecDeque::new(),
            cache: None,
        };
        follower.judge(now, env::wall_time());
        follower
    }

    pub(super) fn served(&self) -> Served {
        self.served.clone()
    }

    /// Scans the directory in the background, until `current` is dropped.
    pub(super) async fn run(mut self, mut cache: Option<Cache>, current: Weak<Current>) {
        loop {
            let (now, time, unread) = (Instant::now(), env::wall_time(), cache.take());
            // Only the first requests wait for this, so a hung disk blocks only one thread.
            self = unblock(move || {
                match unread {
                    Some(cache) => self.resume(cache, now, time),
                    None => self.scan(now, time),
                }
                self
            })
            .await;
            let Some(current) = Weak::upgrade(&current) else {
                return;
            };
            current.0.send_replace(self.served());
            drop(current);
            self.drop_replaced();
            sleep(SITE_SCAN_INTERVAL).await;
        }
    }

    /// Goes on from the build that the last process has served. Blocks.
    fn resume(&mut self, mut cache: Cache, now: Instant, time: SystemTime) {
        let files = Arc::clone(&self.served.files);
        let Some(old) = cache.load(&files) else {
            self.cache = Some(cache);
            return self.save();
        };
        self.cache = Some(cache);
        let is_complete = matches!(completeness(&files, &old), Completeness::Complete);
        if self.served.confirmed.is_some() && is_complete {
            self.served.files = Arc::new(files.after(&old));
            self.save();
        } else {
            self.served = Served {
                files: Arc::new(old),
                confirmed: Some(time),
                ..Served::default()
            };
            self.judge(now, time);
        }
    }

    /// Stores the served build if it is whole. Blocks.
    fn save(&mut self) {
        if let Some(cache) = self
            .cache
            .as_mut()
            .filter(|_| self.served.refusal.is_none())
        {
            cache.save(&self.served.files);
        }
    }

    fn list(&self) -> Result<Listing, Refusal> {
        Listing::of(&self.directory, self.guard.as_deref())
    }

    /// Blocks.
    fn scan(&mut self, now: Instant, time: SystemTime) {
        let found = self.list();
        if found != self.seen {
            self.on_change(found, now);
        } else if now - self.seen_since >= SITE_QUIET {
            self.quiet_at = now;
        }
        match self.judge_at {
            Some(due) if due <= now => self.judge(now, time),
            Some(_) => {}
            None => self.served.confirmed = Some(time),
        }
    }

    fn on_change(&mut self, found: Result<Listing, Refusal>, now: Instant) {
        // A challenge is no part of a build, and its authority asks for it at once.
        let is_challenge = found.as_ref().is_ok_and(|listing| {
            let mut changes = listing.changes(&self.served.files.listing);
            changes.all(|name| name.starts_with(names::CHALLENGES))
        });
        self.judge_at = Some(if is_challenge { now } else { now + SITE_QUIET });
        self.seen = found;
        self.seen_since = now;
        if now - self.quiet_at >= SITE_CHANGING {
            self.refuse(Refusal::new(
                format!(
                    "its files have kept changing for {} s",
                    SITE_CHANGING.as_secs()
                ),
                "let the copy end, and keep files that change all the time elsewhere",
            ));
        }
    }

    /// Serves the files that were seen, refuses them, or waits longer. Blocks.
    fn judge(&mut self, now: Instant, time: SystemTime) {
        // The cause of a refusal may pass without a change of the directory.
        self.judge_at = Some(now + SITE_QUIET_IN_DOUBT);
        let old = Arc::clone(&self.served.files);
        let new = match self.seen.clone().and_then(|seen| Files::read(&seen, &old)) {
            Ok(new) => new,
            Err(refusal) => return self.refuse(refusal),
        };
        if self.served.confirmed.is_some() {
            // The next scan sees this change too.
            if self.list() != self.seen {
                return;
            }
            match completeness(&new, &old) {
                Completeness::Incomplete(refusal) => return self.refuse(refusal),
                Completeness::InDoubt if now - self.seen_since < SITE_QUIET_IN_DOUBT => return,
                _ => {}
            }
        }
        for link in new.listing.skipped.difference(&old.listing.skipped) {
            tracing::warn!(
                target: "quorate::http",
                "not serving {link:?}, which is no plain file of the site: copy the file there"
            );
        }
        let lacking = new.missing.iter().find(|name| names::has_hash(name));
        let lacking = lacking.map(|name| lacks(name));
        self.replaced.extend(old.replaced_by(&new));
        self.served.files = Arc::new(new);
        self.served.confirmed = Some(time);
        self.judge_at = None;
        match lacking {
            Some(refusal) => self.report("is served, but incomplete", refusal),
            None => self.served.refusal = None,
        }
        self.save();
    }

    fn refuse(&mut self, refusal: Refusal) {
        match self.served.confirmed {
            Some(_) => self.report("is refused, so visitors get the old files", refusal),
            None => self.report("is refused, so visitors get no page", refusal),
        }
    }

    fn report(&mut self, effect: &str, Refusal { cause, next_step }: Refusal) {
        let cause = format!("the site in {} {effect}: {cause}", self.directory.display());
        let refusal = Refusal { cause, next_step };
        if self.served.refusal.as_ref() != Some(&refusal) {
            tracing::warn!(target: "quorate::http", "{refusal}");
            self.served.refusal = Some(refusal);
        }
    }

    /// Drops the files that nobody downloads, and then ends the oldest downloads beyond the limit.
    fn drop_replaced(&mut self) {
        self.replaced.retain(|bytes| Arc::weak_count(bytes) > 0);
        let mut total: usize = self.replaced.iter().map(|bytes| bytes.len()).sum();
        while total > REPLACED_SITE_BYTES && self.replaced.len() > 1 {
            total -= self.replaced.pop_front().map_or(0, |bytes| bytes.len());
        }
    }
}

enum Completeness {
    Complete,
    /// A stalled copy looks like this, but so do some builds.
    InDoubt,
    Incomplete(Refusal),
}

/// Looks for the signs of an unfinished copy. A sign is proof if its file has a hash in its name,
/// because only a bundler makes such names, and each for one content.
fn completeness(new: &Files, old: &Files) -> Completeness {
    let mut verdict = Completeness::Complete;
    for name in new.missing.difference(&old.missing) {
        if names::has_hash(name) {
            return Completeness::Incomplete(lacks(name));
        }
        verdict = Completeness::InDoubt;
    }
    let endings = endings(old);
    for name in new
        .listing
        .entries
        .keys()
        .filter(|name| names::is_code(name))
    {
        let [bytes, before] = [new, old].map(|files| files.get(name).map(|file| &file.plain.bytes));
        let Some(bytes) = bytes.filter(|_| bytes != before) else {
            continue;
        };
        let is_beginning = before.is_some_and(|before| before.starts_with(bytes));
        if is_beginning && names::has_hash(name) {
            let cause = format!("it has only the first {} bytes of {name:?}", bytes.len());
            return Completeness::Incomplete(Refusal::new(cause, COPY_AGAIN));
        }
        let ending = bundled_kind(name).and_then(|kind| *endings.get(kind)?);
        let ends_early = ending.is_some_and(|ending| bytes.last() != Some(&ending));
        if is_beginning || ends_early || (bytes.len() as u64).is_multiple_of(COPY_BLOCK) {
            verdict = Completeness::InDoubt;
        }
    }
    verdict
}

/// Returns the last byte that all bundled files of a kind share, such as a line break. A bundler
/// ends its files alike, whereas a copy over a network can stall after any byte.
fn endings(files: &Files) -> BTreeMap<&str, Option<u8>> {
    let mut endings = BTreeMap::new();
    for name in files.listing.entries.keys() {
        let (Some(kind), Some(file)) = (bundled_kind(name), files.get(name)) else {
            continue;
        };
        let last = file.plain.bytes.last().copied();
        let last = last.filter(|byte| b"\n;}".contains(byte));
        let ending = endings.entry(kind).or_insert(last);
        if *ending != last {
            *ending = None;
        }
    }
    endings
}

/// Returns the extension of a script or a style that a bundler has written.
fn bundled_kind(name: &str) -> Option<&str> {
    let extension = names::extension(name);
    (names::is_code(name) && names::has_hash(name) && extension != "wasm").then_some(extension)
}

const COPY_AGAIN: &str = "let the copy end, or copy the whole build again";

fn lacks(name: &str) -> Refusal {
    Refusal::new(
        format!("it lacks {name:?}, which the page loads"),
        COPY_AGAIN,
    )
}

#[cfg(test)]
mod tests;
