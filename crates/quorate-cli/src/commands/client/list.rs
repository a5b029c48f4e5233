//! `list`: prints keys in order, page by page.

use clap::Args;
use quorate_api::{
    entry, escape,
    limits::PAGE_ITEMS_DEFAULT,
    wire::{CollectionPage, ItemBody, OperationResult, PageBody},
};
use quorate_client::unstable::{
    answer::{Answer, foreign},
    call::{ApiRequest, Peer, parameter},
};

use crate::base::{
    outcome::{Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::{print, unprinted},
};

use super::{
    Consistency, Target,
    collection::{Collection, reword},
    json,
    map::MapArg,
    screen,
};

/// Options of `quorate list`.
#[derive(Debug, Args)]
#[command(after_help = "\
Keys are ordered by their bytes. A long list is read in pages from one snapshot. If the peer loses
that snapshot, as after 30 s in a pager, the list goes on from the current state, with a warning.

Examples:
  quorate list
  quorate list users/ --values
  quorate list events/ --reverse --limit 10 -o jsonl
  quorate list --map stock --values
")]
pub(crate) struct ListArgs {
    /// List only keys with this prefix.
    prefix: Option<String>,
    /// Print each key's value too. JSON output always has the values.
    #[arg(long)]
    values: bool,
    /// Start at this key. Only for the map kv.
    #[arg(long, value_name = "KEY")]
    start: Option<String>,
    /// Stop before this key. Only for the map kv.
    #[arg(long, value_name = "KEY")]
    end: Option<String>,
    /// Print at most this many keys.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// List from the highest key to the lowest.
    #[arg(long)]
    reverse: bool,
    #[command(flatten)]
    map: MapArg,
    #[command(flatten)]
    consistency: Consistency,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints keys.
pub(crate) fn list(args: ListArgs) -> Outcome {
    run(async {
        if let Some(map) = args.map.named(&args.target) {
            return list_in(map, &args).await;
        }
        let mut pages = Pages::new(args.target.peer().await?);
        let mut start = args.start.clone().unwrap_or_default().into_bytes();
        let (limit, mut listed) = (args.limit.unwrap_or(u64::MAX), 0);
        loop {
            let path = args.path(&start, (limit - listed).min(PAGE_ITEMS_DEFAULT as u64));
            let call = ApiRequest::get(path, args.target.timeout_ms);
            let page: PageBody = pages.read(call).await?.json()?;
            pages.snapshot = page.snapshot;
            let mut text = Vec::new();
            for item in page.items {
                args.format(item, listed == 0, &mut text)
                    .map_err(|why| foreign(&why))?;
                listed += 1;
            }
            if !args.print(&text)? {
                return Ok(());
            }
            let next = page.next.flatten();
            if listed >= limit || (next.is_none() && page.next_base64.is_none()) {
                break;
            }
            start = entry::key_from(next, page.next_base64).map_err(|why| foreign(&why))?;
        }
        args.finish(listed)
    })
}

async fn list_in(map: Collection<'_>, args: &ListArgs) -> Result<(), Failure> {
    if args.start.is_some() || args.end.is_some() {
        return Err(Failure::usage(
            "--start and --end work only in the map kv",
            "select the keys of another map with a prefix",
        ));
    }
    let mut pages = Pages::new(args.target.peer().await?);
    let (limit, mut listed) = (args.limit.unwrap_or(u64::MAX), 0);
    let mut start = Some(String::new());
    while let Some(first) = start.filter(|_| listed < limit) {
        let parameters = format!(
            "&limit={}&reverse={}{}{}{}",
            (limit - listed).min(PAGE_ITEMS_DEFAULT as u64),
            args.reverse,
            args.consistency.parameter(),
            parameter("prefix", args.prefix.as_deref().unwrap_or_default()),
            parameter("start", first),
        );
        let answer = pages.read(map.request("list", &parameters)).await;
        let OperationResult::<CollectionPage> { result: page, .. } =
            answer.map_err(reword)?.json()?;
        pages.snapshot = page.snapshot;
        let mut text = String::new();
        // A peer adds the empty key to a full page.
        for (item, _) in page.items.iter().zip(listed..limit) {
            text += &match args.output.format() {
                Format::Table if args.values => json::assignment(item),
                Format::Table => json::key(item) + "\n",
                Format::Jsonl => output::line(item),
                Format::Json => {
                    let before = if listed == 0 { "{\"items\":[" } else { "," };
                    format!("{before}{}", json::of(item))
                }
            };
            listed += 1;
        }
        if !print(&text)? {
            return Ok(());
        }
        start = page.next;
    }
    args.finish(listed)
}

/// The source of a listing's pages.
struct Pages {
    peer: Peer,
    /// The `snapshot` and the cursor of the previous page.
    snapshot: Option<String>,
    cursor: Option<String>,
}

impl Pages {
    fn new(peer: Peer) -> Self {
        Self {
            peer,
            snapshot: None,
            cursor: None,
        }
    }

    /// Reads a page. Without its snapshot the listing goes on, because the earlier pages are
    /// already printed.
    async fn read(&mut self, call: ApiRequest) -> Result<Answer, Failure> {
        if let Some(snapshot) = &self.snapshot {
            match self.peer.ask(call.with("snapshot", snapshot)).await {
                // A peer of release 0.1 refuses the parameter.
                Err(failure) if matches!(failure.response, Some((400 | 410, _))) => {}
                ended => return ended,
            }
        }
        let answer = self.peer.ask(call).await?;
        let previous = std::mem::replace(&mut self.cursor, answer.cursor().map(str::to_owned));
        if self.snapshot.is_some() && previous != self.cursor {
            output::say(
                "warning: the peer lacks the snapshot of this list, so the rest may include later \
                 writes; run the command again for one state",
            );
        }
        Ok(answer)
    }
}

impl ListArgs {
    fn finish(&self, listed: u64) -> Result<(), Failure> {
        match (self.output.format(), listed) {
            (Format::Json, 0) => print("{\"items\":[]}\n").map(drop),
            (Format::Json, _) => print("]}\n").map(drop),
            _ => Ok(()),
        }
    }

    fn path(&self, start: &[u8], limit: u64) -> String {
        let keys_only = self.output.format() == Format::Table && !self.values;
        format!(
            "/v1/kv?timeout_ms={}&limit={limit}&reverse={}&keys_only={keys_only}{}{}{}{}",
            self.target.timeout_ms.as_millis(),
            self.reverse,
            self.consistency.parameter(),
            parameter("prefix", self.prefix.as_deref().unwrap_or_default()),
            parameter("start", start),
            parameter("end", self.end.as_deref().unwrap_or_default()),
        )
    }

    fn format(&self, item: ItemBody, first: bool, out: &mut Vec<u8>) -> Result<(), String> {
        let key = entry::key_from(item.key, item.key_base64)?;
        let value = item.value.map(|value| entry::decode("value", &value));
        let value = value.transpose()?;
        let json = |before: &str, after: &str| {
            let mut text = before.to_owned();
            entry::write(&mut text, &key, value.as_deref());
            (text + after).into_bytes()
        };
        out.extend(match (self.output.format(), &value) {
            (Format::Json, _) => json(if first { "{\"items\":[" } else { "," }, ""),
            (Format::Jsonl, _) => json("", "\n"),
            (Format::Table, None) if output::is_terminal() => (escape::line(&key) + "\n").into(),
            (Format::Table, Some(value)) if output::is_terminal() => {
                screen::assignment(&key, value).into()
            }
            (Format::Table, None) => [&key[..], b"\n"].concat(),
            (Format::Table, Some(value)) => [&key[..], b" = ", value, b"\n"].concat(),
        });
        Ok(())
    }

    /// Prints a page. Returns false if nobody reads it.
    fn print(&self, text: &[u8]) -> Result<bool, Failure> {
        match self.output.format() {
            Format::Table => output::print_on(text).map_err(|error| unprinted(&error)),
            Format::Json | Format::Jsonl => print(&String::from_utf8_lossy(text)),
        }
    }
}
