//! Ending all sessions of a user, also from a transaction.
//!
//! No command of the collections reaches the access records. A transaction therefore stores a
//! *request* in [`SIGN_OUTS`], and its peer revokes the tokens before it reports the commit. If
//! that peer dies, any other completes the request: within seconds, and before the user's next
//! sign-in.
//!
//! A completed request stays for a while. A sign-in compares it before and after its check, because
//! that check may have accepted the old password.

use std::time::Duration;

use quorate_env::unstable as env;
use quorate_state::access::Records;

use super::{Access, error::AccessError, users};
use crate::{
    api::{
        application::collections,
        collection::{Named, handle::Handle},
        group::Group,
        map::Map,
        read::Read,
        transaction::optimistic::Attempt,
        write::{Write, WriteError},
    },
    limits::MOVED_JOBS,
    mailbox::request::WriteClass,
    model::{range::KeyRange, snapshot::Snapshot},
};

/// A random number for each request, by its stage and its user.
const SIGN_OUTS: Named<Map<(u8, String), u64>> = Named::new("quorate.sign-outs");
const REQUESTED: u8 = 0;
const COMPLETED: u8 = 1;
/// A user was removed. The key has a hash of the name, and stays.
const REMOVED: u8 = 2;

/// How long a completed request stays. A sign-in takes less.
const COMPLETED_TTL: Duration = Duration::from_secs(5 * 60);

impl Attempt {
    /// Ends all sessions of `user` if the transaction commits. The user must then sign in again.
    ///
    /// Call it when you change a user's password. The sessions have ended when the transaction
    /// returns, or a few seconds after a failure of its peer. A later sign-in under that name
    /// always finds them ended. Costs two further writes.
    pub fn end_sessions(&mut self, user: &str) {
        // No session has any other name, and a long one would be no valid key.
        if users::is_name(user) {
            self.defer(request(&self.collection(SIGN_OUTS), user));
            self.signed_out.push(user.to_owned());
        }
    }

    /// As [`Self::end_sessions`], for a user whom the transaction removes.
    ///
    /// Whoever signs in under that name later is another user to every page, and gets none of the
    /// rows and pending writes that a browser has stored. A record of about 60 bytes stays in the
    /// state. It has a hash of the name.
    pub fn remove_user(&mut self, user: &str) {
        if users::is_name(user) {
            let key = (REMOVED, hashed(user));
            self.defer(self.collection(SIGN_OUTS).insert(key, env::random()));
            self.end_sessions(user);
        }
    }
}

impl Access {
    /// Ends all sessions of a signed-in user, and returns their number. The user can sign in again,
    /// unless the program's check refuses that. In a transaction, use [`Attempt::end_sessions`].
    ///
    /// # Errors
    /// See [`AccessError`]. Repeating the call is safe.
    pub async fn end_sessions(&self, user: &str) -> Result<usize, AccessError> {
        let state = self.read(Read::Linearizable).await?;
        let records = Records::of(state.tree().clone());
        self.caller.check(&records, self.latest_time())?;
        let names = users::token_names(user);
        let sessions = names.filter_map(|name| records.token_named(&name)).count();
        drop((state, records));
        match self.collections().filter(|_| users::is_name(user)) {
            Some(group) => {
                let requested = request(&group.collection(SIGN_OUTS), user);
                let requested = requested.class(WriteClass::Bookkeeping).await;
                let state = self.read(Read::AtLeast(requested.map_err(failure)?.cursor));
                self.complete_sign_out(&state.await?, user).await?;
            }
            None => drop(self.edit(&users::revocation(user)).await?),
        }
        Ok(sessions)
    }

    /// Revokes the tokens of `user` if `state` has a request for that.
    pub(super) async fn complete_sign_out(
        &self,
        state: &Snapshot,
        user: &str,
    ) -> Result<(), AccessError> {
        let (Some(group), Some(number)) = (self.collections(), stored(state, REQUESTED, user))
        else {
            return Ok(());
        };
        // Once another peer has completed the request, the tokens are those of later sign-ins.
        let is_open = |state: &Snapshot| stored(state, REQUESTED, user).is_some();
        let change = users::revocation(user);
        group.access().edit_if(&change, None, is_open).await?;
        let sign_outs = group.collection(SIGN_OUTS);
        let requested = (REQUESTED, user.to_owned());
        let completed = (COMPLETED, user.to_owned());
        let finish = group
            .transaction()
            .when(sign_outs.value_is(&requested, &number))
            .then((
                sign_outs.remove(requested.clone()),
                sign_outs.insert_with_ttl(completed, number, COMPLETED_TTL),
            ));
        let finish = finish.commit().class(WriteClass::Bookkeeping);
        finish.await.map(drop).map_err(failure)
    }

    /// Returns the group, unless it has a machine of its own.
    fn collections(&self) -> Option<Group> {
        let is_built_in = self.group.safeguards().is_built_in;
        is_built_in.then(|| collections(&self.shared, &self.group))
    }
}

fn request(sign_outs: &Map<(u8, String), u64>, user: &str) -> Write<(), Option<u64>> {
    let key = (REQUESTED, user.to_owned());
    sign_outs.insert(key, env::random()).without_input()
}

fn stored(state: &Snapshot, stage: u8, user: &str) -> Option<u64> {
    let key = (stage, user.to_owned());
    state
        .get::<(u8, String), u64>(SIGN_OUTS.name(), &key)
        .ok()?
}

/// Returns a number that changes with each request for `user`.
pub(super) fn latest(access: &Access, state: &Snapshot, user: &str) -> Option<u64> {
    access.collections()?;
    stored(state, REQUESTED, user).or_else(|| stored(state, COMPLETED, user))
}

/// Returns a number that tells the owners of a name apart, unless the name has had only one.
pub(super) fn owner(access: &Access, state: &Snapshot, user: &str) -> Option<u64> {
    access.collections()?;
    stored(state, REMOVED, &hashed(user))
}

fn hashed(user: &str) -> String {
    blake3::hash(user.as_bytes()).to_hex()[..32].to_owned()
}

/// Returns some users whose requests are not completed.
pub(crate) fn requested(state: &Snapshot) -> Vec<String> {
    let all = state.range::<(u8, String), u64>(SIGN_OUTS.name(), &KeyRange::all());
    let open = all
        .flatten()
        .take_while(|((stage, _), _)| *stage == REQUESTED);
    open.take(MOVED_JOBS).map(|((_, user), _)| user).collect()
}

/// Completes the requests for `users`. After a failure, a later check of any peer does that.
pub(crate) async fn complete_all(handle: &Handle, users: &[String]) {
    for user in users {
        let access = collections(&handle.shared, &handle.group_shared).access();
        let completing = async {
            let state = access.read(Read::Linearizable).await?;
            access.complete_sign_out(&state, user).await
        };
        if let Err(error) = Box::pin(completing).await {
            tracing::warn!(target: "quorate::access", user, %error, "cannot end sessions yet");
            return;
        }
    }
}

fn failure(error: WriteError<()>) -> AccessError {
    match error {
        WriteError::Closed { .. } => AccessError::Closed,
        _ => AccessError::Unavailable,
    }
}
