//! `quorate pub`: sends one message, or the lines of stdin, to the subscribers of a stream.

use std::{
    ffi::OsString,
    future::ready,
    io::{self, BufRead, IsTerminal as _, Read as _},
    pin::pin,
    thread,
    time::Duration,
};

use bytes::Bytes;
use clap::{Args, ValueEnum};
use futures::StreamExt as _;
use quorate::mesh::{
    Catalog, CatalogEvent, PeerInfo, Producer, SendError, SlowConsumer, check_subject,
    limits::STREAM_ITEM,
};
use quorate_api::escape;
use tokio::{
    runtime::Handle,
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{MeshArgs, Session, required};
use crate::{
    base::{
        limits::SUBSCRIBER_STALL,
        outcome::{Code, Failure, Outcome},
        output::say,
        words::{self, count},
    },
    peer::tags::parse_tag,
};

/// The time without a new peer after which the search for a first subscriber ends.
const QUIET: Duration = Duration::from_secs(5);

/// The longest search for a first subscriber, while new peers keep appearing.
const LONGEST_SEARCH: Duration = Duration::from_secs(30);

/// How long a wait may be before the command explains it, or gives up an optional step.
const SHORT_WAIT: Duration = Duration::from_secs(2);

/// The longest line: an item, less the encoding of its length.
const LINE_BYTES: usize = STREAM_ITEM - 4;

const EXAMPLES: &str = "\
Examples:
  quorate pub news hello
  quorate pub news --subject eu.paris --wait 2 hello
  tail -f app.log | quorate pub logs --wait 0 --slow-subscriber drop-oldest
";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PubArgs {
    #[command(flatten)]
    options: PubOptions,
    #[command(flatten)]
    mesh: MeshArgs,
}

#[derive(Debug, Args)]
struct PubOptions {
    /// The stream's name.
    #[arg(value_name = "NAME")]
    stream: String,
    /// The message. Without it, or with -, each line of stdin is a message.
    #[arg(allow_negative_numbers = true)]
    message: Option<OsString>,
    /// Wait until N subscribers are connected before sending. 0 sends even if there is none.
    ///
    /// Without this option, the command fails with exit code 3 if it has no subscriber 5 seconds
    /// after it found the last new peer.
    #[arg(long, value_name = "N")]
    wait: Option<usize>,
    /// Limit the wait for subscribers, and the wait for their acknowledgements at the end.
    #[arg(long, value_name = "DURATION", value_parser = words::parse::duration)]
    timeout: Option<Duration>,
    /// The subject of the messages, such as eu.paris.
    #[arg(long, value_parser = parse_subject)]
    subject: Option<String>,
    /// Send only to subscribers with this tag. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_tag)]
    require: Vec<(String, String)>,
    /// What to do when a subscriber falls 8 MiB behind.
    #[arg(long, value_name = "POLICY", default_value = "block")]
    slow_subscriber: Policy,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Policy {
    /// Wait for the subscriber.
    Block,
    /// Drop its oldest messages.
    DropOldest,
    /// Disconnect it until it reads again.
    Disconnect,
}

fn parse_subject(text: &str) -> Result<String, String> {
    check_subject(text).map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}

pub(crate) fn run(args: PubArgs) -> Outcome {
    let (mesh, args) = (args.mesh, args.options);
    super::run(mesh, async move |session: &mut Session| {
        publish(&args, session).await
    })
}

async fn publish(args: &PubOptions, session: &mut Session) -> Result<(), Failure> {
    let producer = open(args, session)?;
    let (mesh, hint) = (session.mesh.clone(), session.hint());
    let subscribers = async {
        wait_for_subscribers(args, &producer, mesh.catalog(), &hint).await?;
        // The first subscriber may connect before this peer has learned of the others.
        let is_alone = producer.consumers().is_empty();
        let limit = if is_alone { SHORT_WAIT } else { QUIET };
        drop(timeout(limit, mesh.catalog().synced()).await);
        for peer in producer.wait_for_known_consumers().await {
            say(format_args!(
                "warning: subscriber {} is unreachable, or requires other tags",
                words::id(&peer.to_string(), false)
            ));
        }
        Ok::<_, Failure>(())
    };
    tokio::select! {
        found = subscribers => found?,
        () = session.interrupted() => return Err(interrupted("nothing was sent")),
    }
    let subject = args.subject.clone().unwrap_or_default();
    let sent = match args.message.as_ref().filter(|message| *message != "-") {
        Some(message) => {
            let message = Bytes::copy_from_slice(message.as_encoded_bytes());
            producer.send_to(&subject, message).await.map_err(not_sent)
        }
        None => tokio::select! {
            sent = send_stdin(producer.clone(), subject) => sent,
            () = session.interrupted() => return flush(&producer, Some(SHORT_WAIT)).await,
        },
    };
    let skips_stalled = args.timeout.is_none() && !matches!(args.slow_subscriber, Policy::Block);
    tokio::select! {
        flushed = flush(&producer, args.timeout) => sent.and(flushed),
        () = report_stalled(&producer), if skips_stalled => sent,
        () = session.interrupted() => Err(interrupted("some messages may not have arrived")),
    }
}

fn open(args: &PubOptions, session: &Session) -> Result<Producer<Bytes>, Failure> {
    let policy = match args.slow_subscriber {
        Policy::Block => SlowConsumer::Block,
        Policy::DropOldest => SlowConsumer::DropOldest,
        Policy::Disconnect => SlowConsumer::Disconnect,
    };
    let mut builder = session.mesh.producer(args.stream.as_str());
    if !args.require.is_empty() {
        builder = builder.require(required(&args.require));
    }
    let opened = builder.slow_consumer(policy).open();
    opened.map_err(|error| Failure::usage(error.to_string(), "see `quorate pub --help`"))
}

async fn wait_for_subscribers(
    args: &PubOptions,
    producer: &Producer<Bytes>,
    catalog: &Catalog,
    hint: &str,
) -> Result<(), Failure> {
    let wanted = args.wait.unwrap_or(1);
    let name = escape::word(args.stream.as_bytes());
    let subscribers = count(wanted as u64, "subscriber");
    let note = format!("waiting for {subscribers} of {name}");
    let is_default = args.wait.is_none() && args.timeout.is_none();
    tokio::select! {
        Some(found) = wait(producer.wait_for_consumers(wanted), args.timeout, &note) => {
            return found.map_err(not_sent);
        }
        _ = timeout(LONGEST_SEARCH, search(args, catalog)), if is_default => {}
        else => {}
    }
    let tags = match args.require.is_empty() {
        true => "",
        false => " with the required tags",
    };
    Err(match args.wait {
        Some(_) => {
            let found = producer.consumers().len();
            let what = format!("{found} of {subscribers}{tags} connected in time");
            Failure::new(Code::Timeout, format!("{what}; nothing was sent"), hint)
        }
        None => Failure::new(
            Code::NotFound,
            format!("found no subscriber of {name}{tags}; nothing was sent"),
            format!(
                "start `quorate sub` first, or add `--wait 1` to wait for a subscriber or \
                 `--wait 0` to send without one\nhint: {hint}"
            ),
        ),
    })
}

/// Returns once no peer has appeared for [`QUIET`], and the catalog lists no suitable subscriber.
async fn search(args: &PubOptions, catalog: &Catalog) {
    let filter = required(&args.require);
    let is_subscriber =
        |peer: &PeerInfo| peer.subscriptions().contains(&args.stream) && filter.matches(peer);
    let is_join = |event: &CatalogEvent| ready(matches!(event, CatalogEvent::Joined(_)));
    let mut joins = pin!(catalog.events().filter(is_join));
    loop {
        let joined = timeout(QUIET, joins.next()).await;
        match joined {
            Ok(Some(_)) => {}
            Err(_) if catalog.snapshot().iter().any(is_subscriber) => {}
            _ => return,
        }
    }
}

/// Waits for `future` up to `limit`, and prints `note` if that takes a while.
async fn wait<T>(
    future: impl Future<Output = T>,
    limit: Option<Duration>,
    note: &str,
) -> Option<T> {
    let mut future = pin!(future);
    let explained = async {
        if let Ok(result) = timeout(SHORT_WAIT, &mut future).await {
            return result;
        }
        say(note);
        future.await
    };
    timeout(limit.unwrap_or(Duration::MAX), explained)
        .await
        .ok()
}

async fn flush(producer: &Producer<Bytes>, limit: Option<Duration>) -> Result<(), Failure> {
    let note = "waiting for the subscribers to acknowledge";
    match wait(producer.close(), limit, note).await {
        Some(Ok(())) => Ok(()),
        Some(Err(error)) => Err(Failure::new(
            Code::Failed,
            error.to_string(),
            "the other subscribers have every message; restart the lost one before you send again",
        )),
        None => Err(Failure::new(
            Code::Timeout,
            "a subscriber did not acknowledge every message in time",
            "check that each subscriber is running and that its output is being read",
        )),
    }
}

/// Returns once no subscriber has acknowledged anything for [`SUBSCRIBER_STALL`], and names those
/// that lack messages.
async fn report_stalled(producer: &Producer<Bytes>) {
    let lagging = || Vec::from_iter(producer.consumers().into_iter().filter(|it| it.lag > 0));
    let stalled = loop {
        let before = lagging();
        sleep(SUBSCRIBER_STALL).await;
        if !before.is_empty() && before == lagging() {
            break before;
        }
    };
    for subscriber in stalled {
        say(format_args!(
            "warning: subscriber {} has stalled, and may miss the last {}",
            words::id(&subscriber.peer.to_string(), false),
            count(subscriber.lag, "message")
        ));
    }
}

/// Sends each line of stdin. A thread reads them, because a read of stdin cannot be cancelled.
async fn send_stdin(producer: Producer<Bytes>, subject: String) -> Result<(), Failure> {
    if io::stdin().is_terminal() {
        say("each line is a message; end with Ctrl-D");
    }
    let (runtime, (done, result)) = (Handle::current(), oneshot::channel());
    let reader = thread::Builder::new().spawn(move || {
        let send = |line| runtime.block_on(producer.send_to(&subject, line));
        drop(done.send(send_lines(io::stdin().lock(), send)));
    });
    reader.map_err(unreadable)?;
    let stopped = |_| unreadable(io::Error::other("the reader stopped"));
    result.await.map_err(stopped)?
}

/// Sends each line without its LF or CRLF. A line that is too long is skipped and reported.
fn send_lines(
    mut input: impl BufRead,
    mut send: impl FnMut(Bytes) -> Result<(), SendError>,
) -> Result<(), Failure> {
    const BOM: &[u8] = b"\xef\xbb\xbf";
    let (mut line, mut skipped) = (Vec::new(), 0);
    for number in 1_u64.. {
        line.clear();
        let mut bounded = input.by_ref().take((BOM.len() + LINE_BYTES + 2) as u64);
        if bounded.read_until(b'\n', &mut line).map_err(unreadable)? == 0 {
            break;
        }
        let text = line.strip_suffix(b"\n").unwrap_or(&line);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        let text = text
            .strip_prefix(BOM)
            .filter(|_| number == 1)
            .unwrap_or(text);
        if text.len() <= LINE_BYTES {
            send(Bytes::copy_from_slice(text)).map_err(not_sent)?;
            continue;
        }
        if !line.ends_with(b"\n") {
            input.skip_until(b'\n').map_err(unreadable)?;
        }
        say(format_args!(
            "warning: skipped line {number}, which is longer than {LINE_BYTES} bytes"
        ));
        skipped += 1;
    }
    match skipped {
        0 => Ok(()),
        _ => Err(Failure::new(
            Code::Failed,
            format!(
                "skipped {}, and sent the others",
                count(skipped, "long line")
            ),
            format!("split lines that are longer than {LINE_BYTES} bytes"),
        )),
    }
}

fn not_sent(error: SendError) -> Failure {
    Failure::new(Code::Failed, error.to_string(), "see `quorate pub --help`")
}

fn unreadable(error: io::Error) -> Failure {
    let hint = "pipe text into the command, or pass the message as an argument";
    Failure::new(Code::Failed, format!("cannot read stdin: {error}"), hint)
}

fn interrupted(consequence: &str) -> Failure {
    let message = format!("interrupted; {consequence}");
    Failure::new(Code::Failed, message, "`--timeout` limits the wait")
}
