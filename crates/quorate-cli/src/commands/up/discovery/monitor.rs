//! Watches discovery while a peer runs: logs each problem once, and records a history that has
//! members on other machines.

use std::{collections::BTreeMap, time::Duration};

use quorate::{
    CloseCode, Group, GroupStatus, Network,
    discovery::{DiscoveryStatus, Problem, Source},
    rendezvous,
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::JoinPolicy;
use crate::base::output;

/// The interval between two polls of the discovery status.
const INTERVAL: Duration = Duration::from_millis(500);

/// How long a problem must be gone before its return is logged, so that a flapping problem does not
/// flood the log.
const QUIET: Duration = Duration::from_secs(300);

/// The most problems that are remembered, and so logged, at a time.
const REMEMBERED: usize = 256;

/// Logs the restored options, and starts a task that watches until the network is closed.
pub(in crate::commands::up) fn monitor(network: &Network, group: Group, policy: JoinPolicy) {
    let restored = network.restored_options().join(" ");
    if !restored.is_empty() {
        log(&format!(
            "using options from the last start: {restored} (--reset-discovery forgets them)"
        ));
    }
    tokio::spawn(watch(network.clone(), group, policy));
}

fn log(line: &str) {
    output::log::event(output::log::Level::Info, line);
}

async fn watch(network: Network, group: Group, policy: JoinPolicy) {
    let mut logged = Logged::default();
    let mut recorded = None;
    while let Some(status) = network.discovery().await {
        for problem in logged.news(&status.problems, Instant::now()) {
            match problem {
                // The event log reports this refusal, with the next step.
                Problem::Refused {
                    code: CloseCode::NotAdmitted,
                    ..
                } => {}
                _ => log(&format!("warning: {problem}")),
            }
        }
        let group = group.status();
        if let Some(genesis) = group.genesis.filter(|it| recorded != Some(*it))
            && network.recovery().is_some()
            && has_remote_member(&network, &group, &status).await
        {
            recorded = Some(genesis);
            // Services and containers often have no writable home. The members' probes remain.
            let policy = policy.clone();
            if let Ok(Err(error)) = spawn_blocking(move || policy.record(genesis)).await {
                tracing::debug!(%error, "cannot record the group's history in the user's data");
            }
        }
        sleep(INTERVAL).await;
    }
}

async fn has_remote_member(
    network: &Network,
    group: &GroupStatus,
    status: &DiscoveryStatus,
) -> bool {
    let announced = status.peers.iter().filter(|known| {
        let is_announced = known.addresses.iter().any(|it| it.1 == Source::Announced);
        is_announced && known.path.is_some() && group.configuration.life_of(known.peer).is_some()
    });
    let announced = Vec::from_iter(announced.map(|known| known.peer));
    if announced.is_empty() {
        return false;
    }
    // A local peer also announces itself if it connects before it has read this peer's record.
    let name = network.name().to_owned();
    let Ok(Ok(local)) = spawn_blocking(move || rendezvous::live(&name, None)).await else {
        return false;
    };
    announced
        .iter()
        .any(|member| local.iter().all(|(peer, _)| peer != member))
}

/// The problems that were logged, with the time when each was last seen.
#[derive(Debug, Default)]
struct Logged(BTreeMap<String, Instant>);

impl Logged {
    /// Returns the problems that have not been logged recently.
    fn news<'a>(&mut self, problems: &'a [Problem], now: Instant) -> Vec<&'a Problem> {
        self.0.retain(|_, seen| now - *seen < QUIET);
        let is_news = |problem: &&Problem| {
            let subject = subject(problem);
            let has_room = self.0.len() < REMEMBERED || self.0.contains_key(&subject);
            has_room && self.0.insert(subject, now).is_none()
        };
        problems.iter().filter(is_news).collect()
    }
}

/// Identifies a problem without the details that vary while it lasts.
fn subject(problem: &Problem) -> String {
    match problem {
        Problem::Unresolved { host, .. } => format!("unresolved {host}"),
        // A refusal needs another step than the outage that may come before it.
        Problem::RelayUnreachable { reason } => format!("relay {}", reason.contains("denied")),
        Problem::LanFailed { .. } => "mdns".to_owned(),
        Problem::OtherLanPeers { .. } => "lan".to_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_logged_again_only_after_it_was_gone_for_long() {
        let (mut logged, start) = (Logged::default(), Instant::now());
        let mut news = |count, at| {
            let problems = [Problem::OtherLanPeers { count }];
            logged.news(&problems, start + at).len()
        };
        assert_eq!(news(1, Duration::ZERO), 1);
        assert_eq!(news(2, QUIET / 2), 0);
        assert_eq!(news(3, QUIET), 0);
        assert_eq!(news(3, QUIET * 2), 1);
    }
}
