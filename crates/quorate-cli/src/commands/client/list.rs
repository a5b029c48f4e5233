//! `list`: prints keys in order, page by page.

use clap::Args;
use quorate_api::{
    entry, escape,
    limits::PAGE_ITEMS_DEFAULT,
    wire::{CollectionItem, CollectionPage, ItemBody, OperationResult, PageBody},
};
use quorate_client::unstable::{
    answer::{Answer, foreign},
    call::{ApiRequest, Peer, parameter},
};

use crate::base::{
    outcome::{Code, Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::{print, unprinted},
};

use super::{
    Consistency, Target,
    collection::{self, Collection, reword},
    collections, json,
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
  quorate list --collection mail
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
    /// List this collection, whatever its kind. Items without a key are shown by their values.
    #[arg(long, value_name = "NAME", value_parser = collection::name, conflicts_with = "map")]
    collection: Option<String>,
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
            return list_in(&args.target.peer().await?, map, &args).await;
        }
        if let Some(name) = &args.collection {
            return list_any(name, &args).await;
        }
        let peer = args.target.peer().await?;
        let mut pages = Pages::new(&peer);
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

async fn list_any(name: &str, args: &ListArgs) -> Result<(), Failure> {
    let peer = args.target.peer().await?;
    let all = collections::read_all(&peer, &args.consistency, &args.target).await?;
    let Some(found) = all.iter().find(|found| found.name == name) else {
        let message = format!("there is no collection {}", escape::quoted(name.as_bytes()));
        let hint = "`quorate collections` lists the names";
        return Err(Failure::new(Code::NotFound, message, hint));
    };
    if (args.prefix.is_some() || args.reverse) && !["map", "set"].contains(&&*found.kind) {
        return Err(Failure::usage(
            "a prefix and --reverse work only in a map or a set",
            "leave them out",
        ));
    }
    list_in(&peer, args.target.collection(&found.kind, name), args).await
}

async fn list_in(peer: &Peer, collection: Collection<'_>, args: &ListArgs) -> Result<(), Failure> {
    if args.start.is_some() || args.end.is_some() {
        return Err(Failure::usage(
            "--start and --end work only in the map kv",
            "select the keys of another map with a prefix",
        ));
    }
    let mut parameters = args.consistency.parameter();
    parameters.extend(args.prefix.as_ref().map(|text| parameter("prefix", text)));
    parameters += if args.reverse { "&reverse=true" } else { "" };
    let mut items = Items::new(peer, collection, parameters);
    let (limit, mut listed) = (args.limit.unwrap_or(u64::MAX), 0);
    while let Some(page) = items.next_page(limit - listed).await? {
        let mut text = String::new();
        // A peer adds the empty key to a full page.
        for (item, _) in page.iter().zip(listed..limit) {
            let has_key = item.key.is_some() || item.key_base64.is_some();
            text += &match args.output.format() {
                Format::Table if !has_key => json::value(item) + "\n",
                Format::Table if args.values && collection.kind != "set" => json::assignment(item),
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
    }
    args.finish(listed)
}

/// The items of a collection of any kind, as the peer's program shows them.
pub(super) struct Items<'a> {
    pages: Pages<'a>,
    collection: Collection<'a>,
    parameters: String,
    /// `None` after the last page.
    start: Option<String>,
}

impl<'a> Items<'a> {
    /// Each of the `parameters` has a leading `&`.
    pub(super) fn new(peer: &'a Peer, collection: Collection<'a>, parameters: String) -> Self {
        Self {
            pages: Pages::new(peer),
            collection,
            parameters,
            start: Some(String::new()),
        }
    }

    /// Returns about `limit` items at most, or `None` at the end.
    pub(super) async fn next_page(
        &mut self,
        limit: u64,
    ) -> Result<Option<Vec<CollectionItem>>, Failure> {
        let Some(start) = self.start.take().filter(|_| limit > 0) else {
            return Ok(None);
        };
        let (collection, peer) = (self.collection, self.pages.peer);
        let items = match collection.kind {
            "cell" | "once" => {
                let read = collection.read::<Option<CollectionItem>>(peer, "get", &self.parameters);
                Vec::from_iter(read.await?.result)
            }
            "counter" => {
                let count = collection.read(peer, "get", &self.parameters).await?.result;
                vec![CollectionItem {
                    value: Some(count),
                    ..CollectionItem::default()
                }]
            }
            _ => {
                let limit = limit.min(PAGE_ITEMS_DEFAULT as u64);
                let start = parameter("start", start);
                let parameters = format!("&limit={limit}{}{start}", self.parameters);
                let answer = self.pages.read(collection.request("list", &parameters));
                let OperationResult::<CollectionPage> { result: page, .. } =
                    answer.await.map_err(reword)?.json()?;
                self.pages.snapshot = page.snapshot;
                self.start = page.next;
                page.items
            }
        };
        Ok(Some(items))
    }
}

/// The source of a listing's pages.
struct Pages<'a> {
    peer: &'a Peer,
    /// The `snapshot` and the cursor of the previous page.
    snapshot: Option<String>,
    cursor: Option<String>,
}

impl<'a> Pages<'a> {
    fn new(peer: &'a Peer) -> Self {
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
