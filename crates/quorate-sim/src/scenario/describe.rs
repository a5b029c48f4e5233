//! One-line descriptions of faults and client actions, for reports.

use std::{fmt, time::Duration};

use super::{fault::FaultKind, operation::Action, permanent::PermanentFault};
use crate::util::{
    hex,
    text::{Text, counted, list, text},
};

/// Writes the fault's [display name](FaultKind::display_name) and its parameters in one line.
impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let detail = process_fault(self)
            .or_else(|| network_fault(self))
            .or_else(|| disk_fault(self))
            .unwrap_or_default();
        write!(f, "{}: {detail}", self.display_name())
    }
}

fn process_fault(kind: &FaultKind) -> Option<String> {
    use FaultKind::*;
    Some(match kind {
        Crash { peer, away } | Kill { peer, away } | Stop { peer, away } => down(*peer, *away),
        CrashWithin {
            peer,
            effects,
            away,
        } => format!("{}, after effect {effects}", down(*peer, *away)),
        MachineFailure { peer, times, .. } => {
            format!("peer {peer} panics {}", counted(*times as usize, "time"))
        }
        Pause { peer, lasts } => text!("peer {peer}, for {}", lasts),
        SlowPeer { peer, delay, lasts } => text!("peer {peer}, {} per step, for {}", delay, lasts),
        Darkness { away, apart } => text!("down for {}, restarts {} apart", away, apart),
        WallJump { peer, by } => format!("peer {peer}, by {by} ms"),
        Transfer { peer, to, .. } => {
            let to = to.map_or("any voter".to_owned(), |to| format!("peer {to}"));
            format!("leadership to {to}, requested at peer {peer}")
        }
        Leave { peer, away, .. } => text!("peer {peer}, then down for {}", away),
        _ => return None,
    })
}

fn network_fault(kind: &FaultKind) -> Option<String> {
    use FaultKind::*;
    let peers = |side: &[usize]| list(side.iter().map(|peer| format!("p{peer}")));
    Some(match kind {
        Partition { side, lasts } => text!("{} cut off from the rest for {}", peers(side), lasts),
        Deaf { side, lasts } => text!(
            "nothing from the rest reaches {} for {}",
            peers(side),
            lasts
        ),
        Apart { one, other, lasts } => text!("peers {one} and {other}, for {}", lasts),
        Reset { one, other } => format!("the link between peers {one} and {other}"),
        Storm { weather, lasts } => text!(
            "{} lost, {} duplicated, {} reordered, for {}",
            percent(weather.loss),
            percent(weather.duplication),
            percent(weather.reordering),
            lasts
        ),
        Narrow {
            one,
            other,
            rate,
            lasts,
        } => text!("peers {one} and {other}, {rate} bytes/s, for {}", lasts),
        GarbledFrames {
            peer,
            chance,
            lasts,
        }
        | WrongChunks {
            peer,
            chance,
            lasts,
        } => text!(
            "{} of those from peer {peer}, for {}",
            percent(*chance),
            lasts
        ),
        Forgotten { peer, lasts } => text!("the address of peer {peer}, for {}", lasts),
        NoDials { chance, lasts } => text!("{} of dials fail for {}", percent(*chance), lasts),
        _ => return None,
    })
}

fn disk_fault(kind: &FaultKind) -> Option<String> {
    use FaultKind::*;
    let (peer, away, detail) = match *kind {
        SlowDisk { peer, delay, lasts } | LateReports { peer, delay, lasts } => {
            return Some(text!("peer {peer}, {} per operation, for {}", delay, lasts));
        }
        ReadError { peer, lasts } | NoSpace { peer, lasts } => {
            return Some(text!("peer {peer}, for {}", lasts));
        }
        WriteError { peer, away }
        | TornWrite { peer, away }
        | LostWrites { peer, away }
        | ReorderedWrites { peer, away }
        | LostName { peer, away }
        | BadSuperblocks { peer, away }
        | BadCheckpoint { peer, away }
        | WipedDisk { peer, away } => return Some(down(peer, away)),
        SyncError { peer, power, away } => {
            let with = if power { "with" } else { "without" };
            (peer, away, format!("{with} power loss"))
        }
        BitRot { peer, place, away }
        | TruncatedFile { peer, place, away }
        | MissingFile { peer, place, away }
        | MisdirectedWrite {
            peer, place, away, ..
        } => (peer, away, format!("at {} of the log", percent(place))),
        BadSuperblock { peer, second, away } => {
            let copy = if second { "second" } else { "first" };
            (peer, away, format!("{copy} copy"))
        }
        CopiedDirectory {
            peer,
            away,
            after,
            lasts,
        } => (
            peer,
            away,
            text!("the copy runs after {} for {}", after, lasts),
        ),
        RestoredDirectory { peer, away, after } => (peer, away, text!("restored after {}", after)),
        _ => return None,
    };
    Some(format!("{}, {detail}", down(peer, away)))
}

fn down(peer: usize, away: Duration) -> String {
    text!("peer {peer}, down for {}", away)
}

fn percent(parts_per_million: u32) -> String {
    let tenths = parts_per_million / 1_000;
    format!("{}.{}%", tenths / 10, tenths % 10)
}

impl Text for Action {
    fn text(&self) -> String {
        match self {
            Self::Insert { key, size } => format!("insert {size} bytes at key {key}"),
            Self::Remove { key } => format!("remove key {key}"),
            Self::Exchange { key, size, .. } => {
                format!("compare-and-swap {size} bytes at key {key}")
            }
            Self::Read { key, linearizable } => {
                let kind = if *linearizable {
                    "linearizable"
                } else {
                    "local"
                };
                format!("{kind} read of key {key}")
            }
            Self::Command { hex, text } if text.is_empty() => {
                format!("command {}", hex::write(hex))
            }
            Self::Command { text, .. } => text.clone(),
        }
    }
}

impl Text for PermanentFault {
    fn text(&self) -> String {
        use super::permanent::PermanentFaultKind::*;
        let state = match self.how {
            Down => "is down",
            Paused => "is paused",
            Apart => "is isolated",
            Deaf => "cannot receive",
            Mute => "cannot send",
            NoSpace => "has a full disk",
            SlowDisk => "has a slow disk",
        };
        format!("peer {} {state}", self.peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::rng::Rng;

    #[test]
    fn every_fault_is_described_under_its_display_name() {
        let mut rng = Rng::new(1, "faults", 0);
        for (name, shown) in FaultKind::NAMES.into_iter().zip(FaultKind::DISPLAY_NAMES) {
            let line = FaultKind::draw(name, 5, &mut rng).to_string();
            let detail = line.strip_prefix(&format!("{shown}: ")).unwrap();
            assert!(!detail.is_empty() && detail.is_ascii(), "{line}");
        }
    }
}
