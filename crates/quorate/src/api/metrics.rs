//! The handle that renders a peer's metrics in the OpenMetrics format.

use std::{collections::BTreeMap, fmt, sync::Arc};

use iroh_metrics::{MetricsSource, Registry};
use quorate_core::PeerId;
use quorate_net::AnyTransport;

use crate::{
    mailbox::shared::Shared,
    model::{
        metrics::{Meters, OfBuild, OfLink, OfProblem, number},
        problem::kind::KINDS,
    },
};

/// The metrics of one peer. Clones refer to the same metrics.
///
/// The label `group` is that of the group's key. A further group with that label is called
/// `LABEL/MACHINE`, here and in log lines, so open such groups in a fixed order.
///
/// The book's page "Metrics" lists them, and each has a description in the OpenMetrics text.
#[derive(Clone)]
pub struct Metrics {
    inner: Arc<Inner>,
}

struct Inner {
    registry: Registry,
    meters: Arc<Meters>,
    shared: Arc<Shared>,
    transport: AnyTransport,
}

impl Metrics {
    pub(crate) fn new(
        meters: &Arc<Meters>,
        shared: &Arc<Shared>,
        transport: &AnyTransport,
    ) -> Self {
        let mut registry = Registry::default();
        let ours = registry.sub_registry_with_prefix("quorate");
        ours.register(meters.group.clone());
        ours.register(meters.sync.clone());
        ours.register(meters.checkpoint.clone());
        ours.register(meters.checkpoints.clone());
        ours.register(meters.procedure.clone());
        ours.register(meters.link.clone());
        ours.register(meters.driver.clone());
        ours.register(meters.disk.clone());
        ours.register(meters.build.clone());
        let release = env!("CARGO_PKG_VERSION");
        meters.build.info.get_or_create(&OfBuild { release }).set(1);
        #[cfg(feature = "backup")]
        ours.register(meters.backup.clone());
        if let Some(transport) = transport.transport() {
            registry.register_all_prefixed(transport.endpoint().metrics());
        }
        Self {
            inner: Arc::new(Inner {
                registry,
                meters: Arc::clone(meters),
                shared: Arc::clone(shared),
                transport: transport.clone(),
            }),
        }
    }

    /// Renders all metrics in the OpenMetrics text format, including the final `# EOF`.
    ///
    /// Samples every link and queue. The other values are as of the driver's last turn.
    pub fn openmetrics(&self) -> String {
        self.look();
        self.count_problems();
        let text = self.inner.registry.encode_openmetrics_to_string();
        text.expect("writing to a String cannot fail")
    }

    fn count_problems(&self) {
        let Inner { meters, shared, .. } = &*self.inner;
        for (group, _) in shared.groups() {
            let problems = shared.problems(&group);
            for description in KINDS {
                let labels = OfProblem {
                    group: group.log_label.clone(),
                    kind: description.kind.name(),
                    severity: description.severity.name(),
                };
                let found = problems
                    .iter()
                    .filter(|found| found.kind == description.kind);
                let gauge = meters.group.problems.get_or_create(&labels);
                gauge.set(number(found.count()));
            }
        }
    }

    /// Samples the links and the mailbox.
    fn look(&self) {
        let Inner {
            meters,
            shared,
            transport,
            ..
        } = &*self.inner;
        let (requests, bytes) = shared.mailbox.waiting();
        meters.driver.door_requests.set(number(requests));
        meters.driver.door_bytes.set(number(bytes));
        // A peer can have two links until one of them is closed as a duplicate.
        let mut links = BTreeMap::<PeerId, (Option<u64>, usize)>::new();
        for link in transport.link_stats().iter().filter(|link| link.proven) {
            let micros = link.round_trip.map(|it| it.as_micros());
            let micros = micros.map(|it| u64::try_from(it).unwrap_or(u64::MAX));
            let of_peer = links.entry(link.peer).or_default();
            of_peer.0 = of_peer.0.into_iter().chain(micros).min();
            of_peer.1 += link.queued;
        }
        meters.link.up.set(number(links.len()));
        meters.link.round_trip_microseconds.clear();
        meters.link.queue_bytes.clear();
        for (peer, (micros, queued)) in links {
            let peer = OfLink { peer: peer.short() };
            let queue = meters.link.queue_bytes.get_or_create(&peer);
            queue.set(number(queued));
            if let Some(micros) = micros {
                let round_trip = meters.link.round_trip_microseconds.get_or_create(&peer);
                round_trip.set(number(micros));
            }
        }
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}
