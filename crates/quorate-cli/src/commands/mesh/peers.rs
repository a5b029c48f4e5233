//! `quorate peers`: the catalog as a table, or its changes as they happen.

use std::time::Duration;

use clap::Args;
use quorate::mesh::{Catalog, CatalogEvent, CatalogSnapshot, PeerFilter};
use quorate_api::escape;
use quorate_http::unstable::{CatalogPeer, PeersBody};
use serde::Serialize;
use tokio::time::timeout;

use super::{MeshArgs, Session, required};
use crate::{
    base::{
        outcome::{Code, Failure, Outcome},
        output::{self, Format, OutputArgs, columns},
        stdout,
        words::{self, parse::duration},
    },
    peer::tags::parse_tag,
};

/// How long the command looks for a first peer on this machine, and with other discovery sources.
const LOCAL_WAIT: Duration = Duration::from_secs(2);
const REMOTE_WAIT: Duration = Duration::from_secs(8);

/// How long the command waits for RTTs, which an unreachable peer never yields.
const RTT_WAIT: Duration = Duration::from_secs(1);

/// Options of `quorate peers`.
#[derive(Debug, Args)]
#[command(after_help = "\
The command joins the network for a moment as a peer of its own, which it does not list. RTT is
measured from this machine.

Examples:
  quorate peers
  quorate peers --require role=worker -o jsonl
  quorate peers --lan --key-file KEY --watch
")]
pub(crate) struct PeersArgs {
    /// List only the peers that have this tag. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_tag)]
    require: Vec<(String, String)>,
    /// Keep running, and print a line for each peer that joins, changes, departs or expires.
    #[arg(long)]
    watch: bool,
    /// How long to look for a first peer.
    ///
    /// [default: 2s, or 8s with a discovery option]
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with = "watch")]
    timeout: Option<Duration>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    mesh: MeshArgs,
}

/// One line of `--watch` in JSON.
#[derive(Serialize)]
struct EventLine {
    event: &'static str,
    #[serde(flatten)]
    peer: CatalogPeer,
}

/// Prints the peers of the network.
pub(crate) fn run(args: PeersArgs) -> Outcome {
    let filter = required(&args.require);
    let wait = args.timeout.unwrap_or(match args.mesh.has_sources() {
        true => REMOTE_WAIT,
        false => LOCAL_WAIT,
    });
    super::run(args.mesh, async move |session: &mut Session| {
        let (catalog, hint) = (session.mesh.catalog().clone(), session.hint());
        if args.watch {
            return tokio::select! {
                ended = watch(&catalog, &filter, args.output) => ended,
                () = session.interrupted() => Ok(()),
            };
        }
        tokio::select! {
            listed = list(&catalog, &filter, wait, args.output, &hint) => listed,
            () = session.interrupted() => {
                Err(Failure::new(Code::Failed, "interrupted", "use a shorter --timeout"))
            }
        }
    })
}

async fn list(
    catalog: &Catalog,
    filter: &PeerFilter,
    wait: Duration,
    output: OutputArgs,
    hint: &str,
) -> Result<(), Failure> {
    let select = |snapshot: &CatalogSnapshot| -> Vec<CatalogPeer> {
        let matching = snapshot.others().filter(|info| filter.matches(info));
        matching.map(|info| CatalogPeer::of(info, false)).collect()
    };
    if timeout(wait, catalog.synced()).await.is_ok() {
        let has_rtts = |it: &_| select(it).iter().all(|peer| peer.rtt_ms.is_some());
        let measured = catalog.wait_for(|snapshot| has_rtts(snapshot).then_some(()));
        drop(timeout(RTT_WAIT, measured).await);
    }
    let snapshot = catalog.snapshot();
    let peers = select(&snapshot);
    match snapshot.others().count() as u64 {
        0 => output::say(format_args!("note: no peer was found\nhint: {hint}")),
        found if peers.is_empty() => output::say(format_args!(
            "note: found {}, but none with the required tags",
            words::count(found, "peer")
        )),
        _ => {}
    }
    print(match output.format() {
        Format::Table if peers.is_empty() => String::new(),
        Format::Table => table(&peers, output.full_ids),
        Format::Json => output::line(&PeersBody { peers }),
        Format::Jsonl => peers.iter().map(output::line).collect(),
    })
    .await
    .map(drop)
}

async fn watch(catalog: &Catalog, filter: &PeerFilter, output: OutputArgs) -> Result<(), Failure> {
    let (mut events, mut shown) = (catalog.events(), std::collections::BTreeSet::new());
    while let Some(change) = events.recv().await {
        let info = change.peer();
        // The change that removes a required tag is the last one shown.
        let was_shown = shown.remove(&info.id());
        let (event, is_listed) = match change {
            CatalogEvent::Joined(_) => ("joined", true),
            CatalogEvent::Departed(_) => ("departed", false),
            CatalogEvent::Expired(_) => ("expired", false),
            _ => ("updated", true),
        };
        if is_listed && filter.matches(info) {
            shown.insert(info.id());
        } else if !was_shown {
            continue;
        }
        let peer = CatalogPeer::of(info, false);
        let line = match output.format() {
            Format::Table => {
                let (id, name) = (words::id(&peer.id, output.full_ids), name(&peer));
                format!(
                    "{event:8}  {id}  {name}  {}  {}\n",
                    tags(&peer),
                    offers(&peer)
                )
            }
            Format::Json | Format::Jsonl => output::line(&EventLine { event, peer }),
        };
        if !print(line).await? {
            break;
        }
    }
    Ok(())
}

/// Prints on another thread, so that a blocked stdout does not keep a signal from being handled.
async fn print(text: String) -> Result<bool, Failure> {
    let printed = tokio::task::spawn_blocking(move || stdout::print(&text)).await;
    printed.unwrap_or(Ok(false))
}

fn table(peers: &[CatalogPeer], full_ids: bool) -> String {
    let head = ["PEER", "NAME", "ADDRESS", "RTT", "TAGS", "OFFERS"];
    let rows = peers.iter().map(|peer| {
        vec![
            words::id(&peer.id, full_ids).to_owned(),
            name(peer),
            cell(peer.addresses.iter().take(1).cloned()),
            match (peer.suspected, peer.rtt_ms) {
                (true, _) => "suspected".to_owned(),
                (false, rtt) => cell(rtt.map(|ms| format!("{ms:.1} ms"))),
            },
            tags(peer),
            offers(peer),
        ]
    });
    let head = head.map(str::to_owned).to_vec();
    columns(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
}

fn name(peer: &CatalogPeer) -> String {
    cell(peer.name.as_deref().map(word))
}

fn tags(peer: &CatalogPeer) -> String {
    let tag = |(key, value): (&String, &String)| format!("{}={}", word(key), word(value));
    cell(peer.tags.iter().map(tag))
}

/// Lists what a peer offers, each item after the command that offers it.
fn offers(peer: &CatalogPeer) -> String {
    let groups = peer.groups.iter().map(|group| ("group", &group.name));
    let offers = groups
        .chain(peer.streams.iter().map(|name| ("pub", name)))
        .chain(peer.subscriptions.iter().map(|name| ("sub", name)))
        .chain(peer.functions.iter().map(|name| ("serve", name)));
    cell(offers.map(|(kind, name)| format!("{kind}:{}", word(name))))
}

fn word(text: &str) -> String {
    escape::word(text.as_bytes())
}

fn cell(items: impl IntoIterator<Item = String>) -> String {
    let joined = items.into_iter().reduce(|all, item| all + " " + &item);
    joined.unwrap_or_else(|| "-".to_owned())
}
