//! The peer's memory budget and its use, for the status and the metrics.

use quorate::unstable::{Pressure, entry_bytes};
use quorate_api::wire::MemoryBody;

use super::metrics::Usage;
use crate::peer::local_peer::LocalPeer;

pub(super) fn memory_body(peer: &LocalPeer, usage: Usage) -> MemoryBody {
    let (memory, status) = (peer.memory(), peer.group.status());
    let kinds = [
        ("state", status.bytes),
        ("log", entry_bytes(&status)),
        ("catch_up", status.pinned_bytes),
        ("bodies", usage.body_bytes as u64),
        ("snapshots", usage.snapshot_bytes as u64),
        ("unsent", usage.unsent_bytes as u64),
    ];
    let used_bytes = memory.used();
    let counted = kinds.iter().map(|(_, bytes)| bytes).sum();
    let other = used_bytes.map(|used| ("other", used.saturating_sub(counted)));
    let pressure = match memory.reported_pressure() {
        Pressure::Normal => "normal",
        Pressure::High => "high",
        Pressure::Critical | Pressure::Extreme => "critical",
    };
    MemoryBody {
        limit_bytes: memory.limit(),
        used_bytes,
        pressure: pressure.to_owned(),
        kinds: kinds
            .into_iter()
            .chain(other)
            .map(|(kind, bytes)| (kind.to_owned(), bytes))
            .collect(),
    }
}

pub(super) fn memory_metrics(peer: &LocalPeer, usage: Usage) -> String {
    let body = memory_body(peer, usage);
    let head = |name: &str, help: &str| {
        format!("# HELP quorate_memory_{name} {help}.\n# TYPE quorate_memory_{name} gauge\n")
    };
    let mut text = head("bytes", "Memory in use");
    for (kind, bytes) in &body.kinds {
        text += &format!("quorate_memory_bytes{{kind=\"{kind}\"}} {bytes}\n");
    }
    text += &head(
        "limit_bytes",
        "The share of the memory for a use by clients",
    );
    for (kind, bytes) in [
        ("bodies", peer.capacity.body_bytes),
        ("snapshots", peer.capacity.snapshot_bytes),
        ("unsent", peer.capacity.unsent_bytes),
    ] {
        text += &format!("quorate_memory_limit_bytes{{kind=\"{kind}\"}} {bytes}\n");
    }
    let pressure = Some(peer.memory().reported_pressure() as u64);
    for (name, help, value) in [
        (
            "budget_bytes",
            "The memory that the process may use",
            body.limit_bytes,
        ),
        (
            "used_bytes",
            "The resident memory of the process, without its code",
            body.used_bytes,
        ),
        ("pressure", "0 is normal, 1 high and 2 critical", pressure),
    ] {
        text += &head(name, help);
        text.extend(value.map(|value| format!("quorate_memory_{name} {value}\n")));
    }
    text
}
