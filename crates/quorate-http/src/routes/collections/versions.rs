//! The operations on collections while a newer version of the application runs beside this peer.
//!
//! The library's rule applies: this peer declines what its types do not cover, and the client then
//! asks another peer.

use std::time::Duration;

use axum::http::StatusCode;
use quorate::{
    Read, Snapshot, View,
    unstable::{
        application::{self, Dropped},
        procedure, tree,
    },
};
use quorate_state::collections::{holds_json, kind_of};

use super::{
    plan::Step,
    table::{Access, Run},
};
use crate::{
    base::{
        codec::{Codec, Format},
        error::ApiError,
    },
    peer::data_state::App,
};

impl App {
    /// Returns true if this peer serves an application, of which a member has a newer version.
    fn is_outdated(&self) -> bool {
        let has_procedures = || !procedure::names(&self.group.procedures()).is_empty();
        application::is_outdated(&self.group) && (!self.exposed.is_empty() || has_procedures())
    }

    /// Turns the refusal of a request that may fit a newer member's types into a decline.
    pub(super) async fn decline_if_outdated(&self, error: ApiError) -> ApiError {
        let may_fit = matches!(
            error.status(),
            StatusCode::BAD_REQUEST | StatusCode::CONFLICT
        );
        if may_fit
            && self.is_outdated()
            && let Some(member) = application::newer_member(&self.group).await
        {
            return ApiError::outdated("outdated_peer", &format!("{}; {member}", error.message()));
        }
        error
    }

    /// Checks that this program may read a collection with `codec` from `state`.
    pub(super) fn check_data(&self, codec: &Codec, state: &Snapshot) -> Result<(), ApiError> {
        if codec.format != Format::Typed {
            return Ok(());
        }
        application::check_data(&self.group, state).map_err(|error| self.write_error(&error))
    }

    /// Returns the codec for the result of an operation, such as `get` or `pop`. The client may
    /// write that value back through a newer member, so it needs the fields that this peer does not
    /// know.
    pub(super) fn whole_values(&self, mut codec: Codec) -> Codec {
        if codec.format == Format::Typed && self.is_outdated() {
            codec.value.decode = codec.value.decode_whole;
        }
        codec
    }

    /// Admits the steps of a write, unless a newer member should get it. Cancel-safe.
    pub(super) async fn admit(
        &self,
        steps: Vec<&mut Step>,
        timeout: Duration,
    ) -> Result<(), ApiError> {
        let is_outdated = self.is_outdated();
        let is_typed = |step: &&mut Step| step.input.codec.format == Format::Typed;
        if !is_outdated && !steps.iter().any(is_typed) {
            return Ok(());
        }
        // A stale state would only miss a report, unless a newer member could keep the field.
        let read = if is_outdated {
            Read::Linearizable
        } else {
            Read::Local
        };
        let state = self.read(read, timeout).await?;
        let mut dropped = Dropped::default();
        for step in steps {
            self.check_data(&step.input.codec, &state)?;
            if is_outdated && has_other_types(step, &state) {
                let why = format!("this peer does not expose {:?}", step.input.name);
                let refusal = ApiError::malformed(why, "expose it");
                let decline = self.decline_if_outdated(refusal).await;
                if decline.status() == StatusCode::SERVICE_UNAVAILABLE {
                    return Err(decline);
                }
            }
            let paths = dropped_by(step, &state);
            dropped.add(&step.input.name, paths);
        }
        drop(state);
        let admitted = dropped.admit(&self.group).await;
        admitted.map_err(|error| self.write_error(&error))
    }
}

/// Returns true if the step treats a collection as JSON that a program has created with its types.
fn has_other_types(step: &Step, state: &Snapshot) -> bool {
    let (state, name) = (View::new(tree(state)), &step.input.name);
    step.input.codec.format == Format::Json
        && step.operation.access == Access::Store
        && kind_of(state, name).is_some()
        && !holds_json(state, name)
}

/// Returns the fields that `step` drops from `state`.
///
/// A client cannot send the stored bytes of a value with other fields. So if it expects what this
/// peer shows of that value, the step expects those bytes instead.
fn dropped_by(step: &mut Step, state: &Snapshot) -> Vec<String> {
    let (Run::Apply(op), field) = (step.operation.run, step.input.codec.value) else {
        return Vec::new();
    };
    let replaced = application::replaced(state, &op(&step.input));
    let Some(stored) = replaced.filter(|_| step.input.codec.format == Format::Typed) else {
        return Vec::new();
    };
    if step.operation.signature.name == "compare_exchange" {
        let shown = (field.decode)(&stored).and_then(|json| (field.encode)(json.get()).ok());
        if shown.is_none() || shown != step.input.expect {
            return Vec::new();
        }
        step.input.expect = Some(stored.to_vec());
    }
    (field.unknown)(&stored)
}
