//! The choice of one writer among the members that have the same target.
//!
//! A lease has no expiry time and needs no heartbeat, so an idle group writes nothing. A member
//! that wants the lease commits a challenge, and any commit of the holder answers it. If no answer
//! arrives in time, measured on the challenger's own monotonic clock, the challenger takes the
//! lease. The timing affects only availability: the journal's order fences the former holder.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{GenesisId, Index};
use quorate_env::unstable::Locked as _;
use tokio::time::Instant;

use super::Writer;
use crate::{
    catalog::{Catalog, Change, Lease, succession::SEQUENCE},
    error::{Result, StoreError},
};

/// Timeouts that another history waits before it challenges a living holder again.
const RECHALLENGE_TIMEOUTS: u32 = 3;

/// A member's part in writing the backup.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Role {
    /// This member holds the lease.
    Writer,
    /// Another member of this history holds the lease.
    Standby {
        /// The holder.
        holder: String,
    },
    /// A member of another history holds the lease, or did so until recently.
    OtherHistory {
        /// The holder's history.
        history: GenesisId,
        /// The holder.
        holder: String,
    },
}

/// A change of the lease that is due; see [`Writer::lease_step`].
#[derive(Debug)]
#[non_exhaustive]
pub struct LeaseStep {
    /// The step makes this member the writer, so its log must continue the stored one.
    pub acquires: bool,
    /// The step claims the store against another history, so this history must have a quorum.
    pub needs_quorum: bool,
    change: Change,
}

/// This member's observation of another member's lease.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// The lease's last renewal and whether it is challenged, and since when both are unchanged.
    seen: Option<((u64, bool), Instant)>,
    /// Whether a holder has committed since this writer was opened.
    saw_renewal: bool,
}

impl Watch {
    /// Returns for how long the lease has been unchanged.
    fn silence(&mut self, lease: &Lease) -> Duration {
        let state = (lease.renewed, lease.challenge.is_some());
        self.saw_renewal |= self.seen.is_some_and(|(seen, _)| seen.0 != lease.renewed);
        self.seen.take_if(|(seen, _)| *seen != state);
        self.seen.get_or_insert((state, Instant::now())).1.elapsed()
    }
}

impl Writer {
    /// Reads the journal, and takes, keeps or waits for the lease. `applied` is the newest index
    /// that this member could back up.
    ///
    /// Call this at least four times per lease timeout while there is something to upload or the
    /// lease is contested, and otherwise after at most 0.6 timeouts. It costs three reads, and
    /// writes only when the lease is contested.
    ///
    /// - A free lease of this history is taken at once.
    /// - A standby that has entries which the store lacks takes over from a silent holder after the
    ///   timeout. A holder that is behind the standby stays silent, so a member that is cut off
    ///   from its group does not keep the lease.
    /// - A member of another history takes over only if no member of the holder's history has
    ///   answered for 1.3 timeouts. A history that has replaced the holder's takes over at once.
    ///
    /// This method takes every step that is due. A caller that can check the conditions of a
    /// [`LeaseStep`] uses [`Self::refresh`], [`Self::lease_step`] and [`Self::advance`] instead.
    ///
    /// # Errors
    /// The store fails, has lost data, or now belongs to another group.
    pub async fn poll(&self, applied: Index) -> Result<Role> {
        self.refresh(false).await?;
        self.advance(self.lease_step(applied)).await
    }

    /// Reads the journal with three requests. If `is_idle`, one request usually does, but it takes
    /// up to twelve calls to notice a store that has lost data.
    ///
    /// # Errors
    /// Those of [`Self::poll`].
    pub async fn refresh(&self, is_idle: bool) -> Result<()> {
        let mut guard = self.reader.lock().await;
        match is_idle {
            true => Box::pin(guard.journal.refresh_idle()).await?,
            false => Box::pin(guard.journal.refresh(false)).await?,
        }
        self.check_group(&guard.journal.view.catalog)
    }

    /// Returns the step that [`Self::poll`] would take, without a request.
    pub fn lease_step(&self, applied: Index) -> Option<LeaseStep> {
        let catalog = self.reader.catalog();
        let change = self.next_step(&catalog, applied)?;
        let is_disputed = |lease: &Lease| {
            let is_foreign = lease.challenge.is_some_and(|it| it.applied == Index(0));
            is_foreign || lease.history != self.info.id
        };
        Some(LeaseStep {
            acquires: matches!(change, Change::Acquire { .. }),
            needs_quorum: catalog.lease.as_ref().is_some_and(is_disputed),
            change,
        })
    }

    /// Returns true if the lease was released or challenged within the last two timeouts.
    pub fn is_lease_contested(&self) -> bool {
        self.reader.catalog().lease.as_ref().is_some_and(|lease| {
            let is_recent = self.observe(lease).0 / 2 < Duration::from_millis(lease.timeout_ms);
            is_recent && (lease.released || lease.challenge.is_some())
        })
    }

    /// Commits a step unless the lease has changed meanwhile, and returns this member's role.
    ///
    /// # Errors
    /// Those of [`Self::poll`]. [`StoreError::Conflict`] if nobody has ever held the lease.
    pub async fn advance(&self, step: Option<LeaseStep>) -> Result<Role> {
        if let Some(step) = step {
            match self.reader.commit(step.change).await {
                Ok(()) => self.reader.save_cache().await,
                Err(StoreError::Conflict | StoreError::Fenced) => {}
                Err(error) => return Err(error),
            }
        }
        let catalog = self.reader.catalog();
        self.check_group(&catalog)?;
        let lease = catalog.lease.as_ref().ok_or(StoreError::Conflict)?;
        let (history, holder) = (lease.history, lease.holder.clone());
        if catalog.is_held_by(self.session) {
            return Ok(Role::Writer);
        }
        self.observe(lease);
        Ok(match history == self.info.id {
            true => Role::Standby { holder },
            false => Role::OtherHistory { history, holder },
        })
    }

    /// Gives up the lease, so that a standby takes it at its next poll. Does nothing without the
    /// lease.
    ///
    /// # Errors
    /// The store fails.
    pub async fn release(&self) -> Result<()> {
        match self.reader.commit(Change::Release).await {
            Err(StoreError::Fenced) => return Ok(()),
            result => result?,
        }
        self.reader.save_cache().await;
        // With a summary at its end, the backup of a stopped group survives a damaged record.
        self.reader.lock().await.journal.summarize().await.map(drop)
    }

    fn observe(&self, lease: &Lease) -> (Duration, bool) {
        let mut watch = self.watch.locked();
        (watch.silence(lease), watch.saw_renewal)
    }

    /// Returns the change that takes the lease, and adds `attributes` to the history.
    pub(super) fn acquire(
        &self,
        catalog: &Catalog,
        attributes: BTreeMap<String, String>,
    ) -> Change {
        let mut info = Box::new(self.info.as_ref().clone());
        info.attributes.extend(attributes);
        if catalog.history(Some(info.id)).is_err() {
            let sequence = catalog.histories.len().to_string();
            info.attributes.insert(SEQUENCE.to_owned(), sequence);
        }
        Change::Acquire {
            renewed: catalog.renewed(),
            holder: self.holder.as_ref().to_owned(),
            timeout_ms: u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX),
            info,
        }
    }

    fn next_step(&self, catalog: &Catalog, applied: Index) -> Option<Change> {
        let renewed = catalog.renewed();
        let acquire = || self.acquire(catalog, BTreeMap::new());
        let Some(lease) = &catalog.lease else {
            return Some(acquire());
        };
        if catalog.is_held_by(self.session) {
            let answers = lease.challenge.is_some_and(|it| it.applied <= applied);
            return answers.then_some(Change::Renew);
        }
        let (silence, saw_renewal) = self.observe(lease);
        let timeout = Duration::from_millis(lease.timeout_ms);
        let challenge = |applied| Change::Challenge { renewed, applied };
        let is_behind = || self.position().restorable < Some(applied);
        if lease.history != self.info.id {
            let own = catalog.history(Some(self.info.id)).ok();
            if own
                .zip(catalog.histories.last())
                .is_some_and(|it| it.0.supersedes(it.1))
            {
                return Some(acquire());
            }
            // Both waits let an idle standby of the holder's history, which polls every 0.6
            // timeouts, take the lease first.
            return match (lease.released, lease.challenge) {
                _ if own.is_some_and(|it| catalog.successor(it).is_some()) && !is_behind() => None,
                (true, _) => (silence >= timeout / 10 * 7).then(acquire),
                (false, Some(_)) => (silence >= timeout / 10 * 13).then(acquire),
                (false, None) => (!saw_renewal || silence >= timeout * RECHALLENGE_TIMEOUTS)
                    .then(|| challenge(Index(0))),
            };
        }
        // A renewal under this member's name comes from a second process, not from a former one.
        if lease.released || (*lease.holder == *self.holder && !saw_renewal) {
            return Some(acquire());
        }
        match lease.challenge {
            _ if silence < timeout / 2 => None,
            Some(_) => Some(acquire()),
            None => is_behind().then(|| challenge(applied)),
        }
    }
}
