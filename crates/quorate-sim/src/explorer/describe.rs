//! Text descriptions of states and steps, for counterexamples.

use super::{
    action::{Action, HOSTS},
    cluster::{Cluster, State},
    host::Host,
};
use crate::{trace::describe, util::text::text};

impl Cluster {
    /// Describes the hosts of a state, a line each.
    pub(super) fn describe(&self, state: &State) -> String {
        let line = |number| format!("{number}: {}", self.describe_host(self.host(state, number)));
        (0..HOSTS).map(line).collect::<Vec<_>>().join("\n")
    }

    /// Describes the hosts that differ between `before` and `after`.
    pub(super) fn difference(&self, before: &State, after: &State) -> Vec<String> {
        (0..HOSTS)
            .filter_map(|number| {
                let was = self.describe_host(self.host(before, number));
                let is = self.describe_host(self.host(after, number));
                (was != is).then(|| format!("{number} is now: {is}"))
            })
            .collect()
    }

    fn describe_host(&self, host: &Host) -> String {
        let Some(view) = host.view(&self.config) else {
            return text!("is down; last incarnation {}", host.member());
        };
        text!(
            "{} is {}, {}, {}, log {}..{} (durable {}), committed {}, applied {}, {}{}",
            view.me,
            view.role,
            view.ballot,
            view.genesis,
            view.base.index.0,
            view.last,
            view.durable.0,
            view.commit.0,
            view.applied.index.0,
            view.configuration,
            view.session()
                .map_or(String::new(), |_| ", catching up".to_owned())
        )
    }

    /// Describes the frame that an action delivers, if any.
    pub(super) fn describe_frame(&self, state: &State, action: Action) -> String {
        let Some((lane, frame)) = self.flight_of(state, action) else {
            return String::new();
        };
        format!(": {}", describe::frame(lane, &frame))
    }
}
