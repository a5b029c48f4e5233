//! `status`.

use std::{io::IsTerminal as _, time::Duration};

use clap::Args;
use quorate::unstable::problems::CHOOSE_HISTORY;
use quorate_api::{
    escape,
    wire::{AlarmBody, MemoryBody, PeerBody, SessionBody, StatusBody},
};
use quorate_client::unstable::{
    answer::refuses_token,
    call::{ApiRequest, Peer},
};
use tokio::time::{sleep, timeout};

use crate::{
    base::{
        outcome::{Failure, Outcome},
        output::{self, Format, OutputArgs, columns},
        runtime::run,
        stdout::{print, unprinted},
        words,
    },
    platform::terminal,
};

use super::{Target, member_list};

/// Options of `quorate status`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate status
  quorate status --watch
  quorate status -o json
")]
pub(crate) struct StatusArgs {
    /// Print the status again whenever it changes, until Ctrl-C.
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// The interval between two requests of `status --watch`.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long the status waits for the leader's figures.
const TREE_TIMEOUT: Duration = Duration::from_secs(2);

/// Prints a peer's status.
pub(crate) fn status(args: StatusArgs) -> Outcome {
    run(async {
        let peer = args.target.peer_to_diagnose().await?;
        if args.watch {
            return watch(peer, &args).await;
        }
        let status = ask(&peer, &args.target).await?;
        print(&shown(&peer, &status, &args).await).map(drop)
    })
}

pub(super) async fn ask(peer: &Peer, target: &Target) -> Result<StatusBody, Failure> {
    let answer = peer
        .ask(ApiRequest::get("/v1/status", target.timeout_ms))
        .await?;
    answer.json()
}

/// Prints the status whenever it changes. A table on a terminal is redrawn in place, and any other
/// output is appended.
///
/// If the peer becomes unreachable, the command continues with another one, if there is one.
async fn watch(mut peer: Peer, args: &StatusArgs) -> Result<(), Failure> {
    let in_place = args.output.format() == Format::Table
        && std::io::stdout().is_terminal()
        && terminal::enable_escapes();
    let mut last = String::new();
    loop {
        let status = match ask(&peer, &args.target).await {
            Ok(status) => status,
            // Another peer would refuse the token too.
            Err(failure) if refuses_token(&failure) => {
                return Err(failure);
            }
            Err(_) => {
                output::say(format_args!(
                    "{peer} is unreachable; looking for another peer"
                ));
                peer = args.target.peer_to_diagnose().await?;
                ask(&peer, &args.target).await?
            }
        };
        let text = shown(&peer, &status, args).await;
        if text != last {
            let text = match (in_place, last.is_empty()) {
                // Clears the screen and goes to its first line.
                (true, _) => format!("\u{1b}[2J\u{1b}[H{}", escape::inert(&text)),
                (false, false) if args.output.format() == Format::Table => format!("\n{text}"),
                _ => text.clone(),
            };
            if !output::print_on(text.as_bytes()).map_err(|error| unprinted(&error))? {
                return Ok(());
            }
        }
        last = text;
        sleep(POLL_INTERVAL).await;
    }
}

async fn shown(peer: &Peer, status: &StatusBody, args: &StatusArgs) -> String {
    if args.output.format() != Format::Table {
        return output::line(status);
    }
    let mut text = table(status, args.output.full_ids);
    if !status.learners.is_empty()
        && status.leader.is_some()
        && let Some(tree) = tree(peer, args).await
    {
        text += &format!("\n{tree}");
    }
    text
}

/// Returns the table of the members' parents, which only the leader knows. The rest of the status
/// must not depend on its answer, and would be outdated after a long wait.
async fn tree(peer: &Peer, args: &StatusArgs) -> Option<String> {
    let Ok(answer) = timeout(TREE_TIMEOUT, member_list::fetch(peer, &args.target)).await else {
        return Some(
            "The leader answers slowly; `quorate members` waits for its figures.\n".into(),
        );
    };
    member_list::tree_table(&answer.ok()?.members, args.output.full_ids)
}

fn table(status: &StatusBody, full: bool) -> String {
    let id = |id: &str| words::id(id, full).to_owned();
    let ids = |list: &[String]| list.iter().map(|one| id(one)).collect::<Vec<_>>().join(" ");
    let genesis = status.genesis.as_deref().map(id);
    let group = match genesis {
        Some(genesis) => format!(
            "{} in network {}, genesis {genesis}",
            status.group, status.network
        ),
        None => format!(
            "{} in network {}, not joined yet",
            status.group, status.network
        ),
    };
    let mut rows = vec![
        ("peer", format!("{}, {}", id(&status.peer), status.role)),
        ("group", group),
        ("available", availability(status, full)),
        ("voters", ids(&status.voters)),
        ("survives", survival(status)),
    ];
    rows.extend(failover(status).map(|text| ("failover", text.to_owned())));
    if !status.learners.is_empty() {
        rows.push(("learners", ids(&status.learners)));
    }
    rows.push((
        "log",
        format!(
            "commit index {}, applied index {}, compacted up to {}",
            status.commit, status.applied, status.base
        ),
    ));
    rows.push(("state", state(status)));
    rows.extend(status.memory.iter().map(|body| ("memory", memory(body))));
    if status.version > quorate::Versions::BEGINNING {
        rows.push(("version", status.version.to_string()));
    }
    rows.push(("durability", status.durability.clone()));
    rows.extend(status.backup.iter().map(|it| ("backup", it.describe())));
    if let Some(checkpoint) = &status.checkpoint {
        rows.push(("checkpoint", checkpoint.clone()));
    }
    if let Some(session) = &status.session {
        rows.push(("catch-up", catch_up(session)));
    }
    rows.extend(alarms(status, full));
    let rows: Vec<_> = rows
        .into_iter()
        .map(|(name, text)| vec![name.to_owned(), text])
        .collect();
    let mut text = columns(&rows);
    if let Some(session) = &status.session
        && !session.sources.is_empty()
    {
        text.push('\n');
        text.push_str(&lanes(session, full));
    }
    if !status.peers.is_empty() {
        text.push('\n');
        text.push_str(&peer_table(&status.peers, full));
    }
    text
}

/// Says how many failures the group survives, and the loss of which zones.
fn survival(status: &StatusBody) -> String {
    let mut text = match status.tolerated_failures {
        None => "unknown: no leader has reported it".to_owned(),
        Some(0) => "no failure of a voter".to_owned(),
        Some(failures) => format!("the failure of {}", words::count(failures, "voter")),
    };
    for (zones, how) in [
        (&status.survivable_zones, "the loss"),
        (&status.critical_zones, "NOT the loss"),
    ] {
        if !zones.is_empty() {
            text += &format!("; {how} of zone {}", zones.join(" or "));
        }
    }
    if let [one, other] = &status.unlinked_voters[..] {
        text += &format!("; voters {one:.10} and {other:.10} cannot reach each other");
    }
    text
}

/// Says how the voters would notice the end of the leader's process.
fn failover(status: &StatusBody) -> Option<&'static str> {
    Some(match status.crash_detection.as_deref()? {
        "connection" => "at once if the leader's process ends; otherwise after an election timeout",
        _ => {
            "after an election timeout: some voters run an earlier release, or do not reach the \
             leader's --crash-port over TCP"
        }
    })
}

fn state(status: &StatusBody) -> String {
    let items = words::count(status.items, "item");
    let mut text = format!("{items} (including internal ones), {} bytes", status.bytes);
    if let Some(limit) = status.max_state_bytes.filter(|_| status.enforces_quota) {
        text += &format!(", limit {}", words::size(limit));
    }
    text
}

/// Gives the use of the budget, with the kinds that take at least 1 MiB.
fn memory(body: &MemoryBody) -> String {
    let size = |bytes: Option<u64>| bytes.map_or("an unknown amount".to_owned(), words::size);
    let mut text = format!("{} of {}", size(body.used_bytes), size(body.limit_bytes));
    let large = body
        .kinds
        .iter()
        .filter(|(kind, bytes)| **bytes >= 1 << 20 && *kind != "other");
    for (kind, bytes) in large {
        text += &format!(", {kind} {}", words::size(*bytes));
    }
    if body.pressure != "normal" {
        text += &format!("; the pressure is {}", body.pressure);
    }
    text
}

/// Describes the progress of a catch-up.
fn catch_up(session: &SessionBody) -> String {
    let SessionBody {
        phase,
        items,
        items_total,
        entries,
        entries_total,
        ..
    } = session;
    let mut text = if *entries_total > 0 {
        format!("fetching the log, {entries} of {entries_total} entries")
    } else {
        format!("{phase}, {items} of {items_total} items")
    };
    if session.rate > 0 {
        text.push_str(&format!(", {}/s", words::size(session.rate)));
    }
    if let Some(left) = session.left_ms {
        text.push_str(&format!(", {:.1} s left", left as f64 / 1e3));
    }
    text
}

/// Returns a table of each provider's share of the snapshot or of the missed entries.
fn lanes(session: &SessionBody, full: bool) -> String {
    let head = ["PROVIDER", "SHARE", "ITEMS", "BYTES", "BYTES/S"];
    let rows = session.sources.iter().map(|source| {
        let share = if session.entries_total > 0 {
            lane(source.bytes, session.bytes_total)
        } else {
            lane(source.items, session.items_total)
        };
        vec![
            words::id(&source.peer, full).to_owned(),
            share,
            source.items.to_string(),
            words::size(source.bytes),
            words::size(source.rate),
        ]
    });
    let head = head.map(str::to_owned).to_vec();
    columns(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
}

/// Draws a progress bar for `part` of `whole`.
fn lane(part: u64, whole: u64) -> String {
    const WIDTH: usize = 30;
    let run = (part as f64 / whole.max(1) as f64 * WIDTH as f64).round() as usize;
    let run = run.min(WIDTH);
    format!("{}{}", "#".repeat(run), "-".repeat(WIDTH - run))
}

/// Returns a row for each problem that the row `available` does not give already.
fn alarms(status: &StatusBody, full: bool) -> Vec<(&str, String)> {
    let mut rows = match &status.alarms {
        Some(alarms) => Vec::from_iter(alarms.iter().map(|alarm| alarm_row(alarm, full))),
        None => released_alarms(status, full),
    };
    let shown = availability(status, full);
    rows.retain(|(_, text)| !shown.contains(text));
    rows
}

fn alarm_row(alarm: &AlarmBody, full: bool) -> (&str, String) {
    let mut text = format!("{}; {}", alarm.message, alarm.next_step);
    for member in alarm.members.iter().filter(|_| full) {
        text = text.replace(words::id(&member.peer, false), &member.peer);
    }
    (&alarm.label, text)
}

/// Returns the rows for a peer of release 0.1.4 or earlier, which has a field for each kind.
fn released_alarms(status: &StatusBody, full: bool) -> Vec<(&str, String)> {
    let conflict = status.conflict.as_ref().map(|other| {
        let other = words::id(other, full);
        format!("split brain: the group also has history {other}; {CHOOSE_HISTORY}")
    });
    let poisoned =
        (status.poisoned.as_ref()).map(|why| format!("this peer stopped participating: {why}"));
    let diverged = status.diverged.as_ref().map(|what| {
        format!(
            "{what}: a peer that differs from a majority of voters fetches their state \
             automatically; check for a mismatched program or faulty memory"
        )
    });
    let fields = [
        ("ALARM", &poisoned),
        ("CONFLICT", &conflict),
        ("ALARM", &diverged),
        ("ALARM", &status.digest_mismatch),
        ("DISK", &status.disk),
        ("QUOTA", &status.quota_warning),
        ("LAG", &status.lag_warning),
        ("STUCK", &status.stuck_warning),
        ("CLOCK", &status.clock_warning),
        ("HOLD", &status.upgrade_hold),
        ("BACKUP", &status.backup_warning),
        ("AUDIT", &status.audit_warning),
    ];
    let rows = fields
        .into_iter()
        .filter_map(|(label, text)| Some((label, text.clone()?)));
    let discovery = status
        .problems
        .iter()
        .map(|text| ("DISCOVERY", text.clone()));
    rows.chain(discovery).collect()
}

/// Says whether writes and linearizable reads through the peer complete, and if not, why.
fn availability(status: &StatusBody, full: bool) -> String {
    let obstacle = status.standstill.as_ref().or(status.behind.as_ref());
    match (obstacle, &status.leader) {
        (Some(why), _) => format!("no: {why}"),
        (None, Some(leader)) if *leader == status.peer => {
            format!("yes: this peer is the leader in term {}", status.term)
        }
        (None, Some(leader)) => {
            format!(
                "yes: {} is the leader in term {}",
                words::id(leader, full),
                status.term
            )
        }
        (None, None) => "no: no leader is known".to_owned(),
    }
}

/// Translates a link state for display. The JSON value is fixed, because programs compare it.
pub(super) fn link_text(link: &str, is_idle: bool) -> String {
    match is_idle {
        true => "not needed".to_owned(),
        false => link.replacen(words::UNDISCOVERED, "unreachable", 1),
    }
}

fn peer_table(peers: &[PeerBody], full: bool) -> String {
    let head = ["OTHER PEER", "LINK", "SINCE", "ADDRESS"]
        .map(str::to_owned)
        .to_vec();
    let rows = peers.iter().map(|peer| {
        vec![
            words::id(&peer.peer, full).to_owned(),
            link_text(&peer.link, peer.idle),
            words::time(&peer.since),
            match (&peer.address, peer.path.as_deref()) {
                (Some(relay), Some("relayed")) => format!("relayed by {relay}"),
                (address, _) => address.clone().unwrap_or_else(|| "-".to_owned()),
            },
        ]
    });
    columns(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_shows_a_divergence_with_its_fix_and_each_provider() {
        let status = serde_json::json!({
            "peer": "aa", "network": "local", "group": "default", "genesis": "ab",
            "role": "learner", "leader": "bb", "term": 2, "last": 9, "commit": 9, "applied": 4,
            "base": 0, "durability": "memory", "items": 1, "bytes": 2, "voters": ["bb"],
            "learners": ["aa"], "waiting": [], "peers": [], "standstill": null,
            "diverged": "peer cc has other data at cursor (2, 9)", "poisoned": null,
            "session": {
                "phase": "restoring", "anchor": null, "items": 50, "items_total": 100,
                "bytes": 500, "bytes_total": 1_000, "rate": 250, "left_ms": 2_000,
                "sources": [{"peer": "bb", "items": 50, "bytes": 500, "rate": 250}],
            },
        });
        let status: StatusBody = serde_json::from_value(status).expect("a status");
        let [(name, text)] = &alarms(&status, false)[..] else {
            panic!("one trouble");
        };
        assert_eq!(*name, "ALARM");
        assert!(text.starts_with("peer cc has other data at cursor (2, 9): a peer that"));
        let session = status.session.expect("a catch-up");
        let lanes = lanes(&session, false);
        let row = lanes.lines().nth(1).expect("one provider");
        let half = format!("{}{}", "#".repeat(15), "-".repeat(15));
        assert!(row.contains(&half) && row.ends_with("250 B"), "{lanes}");
    }
}
