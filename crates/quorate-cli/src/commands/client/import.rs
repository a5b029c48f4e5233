//! `import`: writes the keys and the collections of an export, in batches.
//!
//! A regular file is read twice, first to check every line and then to send it. A pipe can be read
//! only once, so its lines are sent as they arrive, and an error says how far the import came.
//!
//! A thread reads the next batch while one is being committed. Batches are sent one at a time, so
//! that the keys are written in the order of their lines.
//!
//! Batches always have base64 values, which every release reads. A batch with TTLs is sent key by
//! key if the peer refuses it: release 0.1.1 imports no TTLs, and later releases need a
//! transaction for them, which has a limit on the values that it replaces.
//!
//! The lines with a `kind`, which `export --all` writes, go to another route. Their batches have
//! idempotency keys, because a repeated `push` would add its item twice. Only a peer can check
//! their items, so a regular file sends them twice, first for that check.

mod source;

use std::{
    panic::resume_unwind,
    path::PathBuf,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use hyper::{
    Method, StatusCode,
    header::{CONTENT_TYPE, HeaderMap, HeaderValue},
};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use quorate_api::entry::Entry;
use quorate_client::unstable::{
    answer::Answer,
    call::{ApiRequest, Peer},
    session::Session,
    writer::{Deadline, Writer},
};
use serde_json::json;
use tokio::{sync::mpsc, time::sleep};

use crate::base::{
    outcome::{Code, Failure, Outcome},
    output::{self, Format, OutputArgs},
    process::{signals::Signals, supervisor},
    runtime::run,
    stdout::print,
};

use super::{Target, map::OnlyKv, tally::Tally};
use source::{Batch, Source, unreadable};

/// Options of `quorate import`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each line is {\"key\":TEXT,\"value\":BASE64}, as `quorate export` writes it. With --text, \"value\"
is plain text. A line with \"ttl\", such as \"30s\", makes a key that expires after that time.

Existing keys are overwritten, and other keys stay. A file is checked completely before anything
is written. Input from a pipe is written as it arrives. The import as a whole is not atomic.

The output of `quorate export --all` also restores every other collection. A collection that
already has items is refused, unless --replace is given. To finish such an import after an
interruption, run it again with --replace.

Examples:
  quorate import backup.jsonl
  echo '{\"key\":\"env\",\"value\":\"prod\"}' | quorate import --text -
  quorate export --group old | quorate import - --group new
  quorate export --all --group old | quorate import - --group new
")]
pub(crate) struct ImportArgs {
    /// The file to read, or - for stdin.
    file: PathBuf,
    /// Store each "value" as the text that it is, instead of decoding it as base64.
    #[arg(long)]
    text: bool,
    /// First drop each collection in the input, whatever its kind. The keys of kv stay.
    #[arg(long, conflicts_with = "text")]
    replace: bool,
    #[command(flatten)]
    map: OnlyKv,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// The interval between two progress lines when stderr is not a terminal.
const REPORT: Duration = Duration::from_secs(2);

/// The pause before a batch is sent again to a busy peer.
const BACKOFF: Duration = Duration::from_millis(200);

const NOTHING: &str = "nothing was imported";

const AGAIN: &str = "to finish, import the whole input again with --replace, which first deletes \
                     all items of its collections";

/// Imports a file or stdin.
pub(crate) fn import(args: ImportArgs) -> Outcome {
    run(async {
        let hint = "import the output of `quorate export --all`, which names its collections";
        args.map.check("import", hint)?;
        let source = Arc::new(Source::open(&args)?);
        let checked = source.check()?;
        let mut importer = Importer {
            args: &args,
            name: source.name.clone(),
            peer: args.target.peer().await?,
            writer: None,
            has_written_steps: false,
            progress: Progress::new(checked.map(|it| it.lines)),
            cursor: None,
            binary: None,
        };
        if let Some(checked) = checked.filter(|it| it.has_steps) {
            importer
                .check_steps(Arc::clone(&source))
                .await
                .map_err(noting(NOTHING))?;
            source.seek(checked.start)?;
        }
        let ended = importer.import(source).await;
        if let Some(writer) = &importer.writer {
            writer.close().await;
        }
        importer.progress.bar.finish_and_clear();
        let keys = importer.progress.keys;
        if keys > 0 && !args.text && importer.writer.is_none() {
            say_base64(importer.binary);
        }
        let tally = ended?;
        print(&match args.output.format() {
            Format::Table => format!("imported {}\n", tally.describe()),
            Format::Json | Format::Jsonl => {
                let mut line = json!({"imported": keys, "cursor": importer.cursor});
                if tally.has_steps() {
                    let (collections, items) = tally.others();
                    (line["collections"], line["items"]) = (json!(collections), json!(items));
                }
                output::line(&line)
            }
        })?;
        Ok(())
    })
}

/// Says how the values were read, because a word such as `prod` is also valid base64.
fn say_base64(binary: Option<u64>) {
    let found = binary.map(|line| format!(", and line {line} decodes to binary data"));
    output::say(format_args!(
        "note: \"value\" was read as base64, as `quorate export` writes it{}; if the values are \
         plain text, import them again with --text",
        found.unwrap_or_default()
    ));
}

/// Adds a line to an error that says what was imported.
fn noting(note: &str) -> impl FnOnce(Failure) -> Failure {
    move |mut failure| {
        failure.message = format!("{}\n  {note}", failure.message);
        failure
    }
}

struct Importer<'a> {
    args: &'a ImportArgs,
    /// The name of the input.
    name: String,
    peer: Peer,
    /// The writer of the lines with a `kind`, from the first of them on.
    writer: Option<Writer>,
    /// Whether such a line may have been applied.
    has_written_steps: bool,
    progress: Progress,
    /// A position at or after the last committed batch.
    cursor: Option<String>,
    /// The first line whose value is not UTF-8.
    binary: Option<u64>,
}

type Reader = thread::JoinHandle<Result<Tally, Failure>>;

/// Reads batches on a thread, because the runtime would wait at exit for a blocking task that reads
/// an idle pipe.
fn read_ahead(source: Arc<Source>) -> Result<(mpsc::Receiver<Batch>, Reader), Failure> {
    let (batches, received) = mpsc::channel(1);
    let reader = thread::Builder::new()
        .spawn(move || source.read_batches(|batch| batches.blocking_send(batch).is_ok()))
        .map_err(|error| unreadable("the input", &error))?;
    Ok((received, reader))
}

impl Importer<'_> {
    /// Has the peer check every line with a `kind`, before --replace deletes anything.
    async fn check_steps(&self, source: Arc<Source>) -> Result<(), Failure> {
        let (mut received, reader) = read_ahead(source)?;
        let session = Session::open(self.args.target.selector()).await?;
        while let Some(Batch { body, steps, .. }) = received.recv().await {
            if !steps.is_empty() {
                let call = self.request("/v1/collections/import?check=true", body);
                let (answer, _) = session.persist(&call, self.args.target.timeout_ms).await?;
                answer.judged().map_err(|it| self.in_input(it, &steps))?;
            }
        }
        reader
            .join()
            .unwrap_or_else(|panic| resume_unwind(panic))
            .map(drop)
    }

    /// Replaces the peer's number of a line in its batch by the number in the input.
    fn in_input(&self, failure: Failure, lines: &[u64]) -> Failure {
        let renumbered = || {
            let (number, why) = failure.message.strip_prefix("line ")?.split_once(':')?;
            let line = lines.get(number.parse::<usize>().ok()?.checked_sub(1)?)?;
            let message = format!("{}, line {line}:{why}", self.name);
            Some(Failure::new(Code::Failed, message, &failure.hint))
        };
        renumbered().unwrap_or(failure)
    }

    async fn import(&mut self, source: Arc<Source>) -> Result<Tally, Failure> {
        let (mut received, reader) = read_ahead(source)?;
        while let Some(batch) = received.recv().await {
            if batch.steps.is_empty() {
                self.commit(batch).await?;
                continue;
            }
            // From here on, the same command cannot simply be run again.
            let mut signals = Signals::install()?;
            let rest = async {
                self.commit(batch).await?;
                while let Some(batch) = received.recv().await {
                    self.commit(batch).await?;
                }
                Ok::<_, Failure>(())
            };
            tokio::select! {
                ended = Box::pin(rest) => ended?,
                signal = signals.next_stop() => {
                    self.progress.bar.finish_and_clear();
                    let message = "the import was interrupted";
                    output::say(format_args!("error: {message}\nhint: {AGAIN}"));
                    supervisor::die_of(signal.number());
                    return Err(Failure::new(Code::Failed, message, AGAIN));
                }
            }
        }
        let read = reader.join().unwrap_or_else(|panic| resume_unwind(panic));
        let mut note = self.progress.summary();
        if self.has_written_steps {
            note = format!("{note}; {AGAIN}");
        }
        read.map_err(noting(&note))
    }

    async fn commit(&mut self, batch: Batch) -> Result<(), Failure> {
        self.binary = self.binary.or(batch.binary);
        let sent = match (&batch.entries[..], &batch.steps[..]) {
            ([], []) => return Ok(()),
            ([], steps) => self.send_steps(batch.body, steps).await,
            (entries, _) => self.send(batch.body, entries).await,
        };
        sent.map_err(|failure| {
            let again = match self.has_written_steps {
                true => AGAIN,
                false if batch.entries.is_empty() && self.progress.line == 0 => {
                    return noting(NOTHING)(failure);
                }
                false => "importing again is safe",
            };
            let note = format!(
                "the batch up to line {} was not acknowledged; before it, {}; {again}",
                batch.last_line,
                self.progress.summary()
            );
            noting(&note)(failure)
        })?;
        let (keys, steps) = (batch.entries.len() as u64, batch.steps.len() as u64);
        self.progress.advance(keys, steps, batch.last_line);
        Ok(())
    }

    /// Sends lines with a `kind`, whose numbers in the input are `lines`.
    async fn send_steps(&mut self, body: String, lines: &[u64]) -> Result<(), Failure> {
        let path = format!("/v1/collections/import?replace={}", self.args.replace);
        let call = self.request(&path, body);
        let writer = match &mut self.writer {
            Some(writer) => writer,
            none => none.insert(self.args.target.writer().await?),
        };
        let answer = writer.write(call, Deadline::Timeout).await;
        self.has_written_steps |= answer
            .as_ref()
            .err()
            .is_none_or(|it| it.code == Code::Timeout);
        let answer = answer.map_err(|failure| self.in_input(failure, lines))?;
        self.cursor = answer.cursor().map(str::to_owned);
        Ok(())
    }

    fn request(&self, path: &str, body: String) -> ApiRequest {
        let kind = HeaderValue::from_static("application/x-ndjson");
        ApiRequest {
            headers: HeaderMap::from_iter([(CONTENT_TYPE, kind)]),
            body: body.into(),
            ..ApiRequest::new(Method::POST, path, self.args.target.timeout_ms)
        }
    }

    async fn send(&mut self, body: String, entries: &[Entry]) -> Result<(), Failure> {
        let batch = self.request("/v1/import", body);
        let mut answer = self.ask(batch).await?;
        let is_refused = answer.is_error("malformed") || answer.is_error("too_large");
        if is_refused && entries.iter().any(|entry| entry.ttl.is_some()) {
            for Entry { key, value, ttl } in entries {
                let ttl = ttl.map(|ttl| format!("?ttl={}ms", ttl.as_millis()));
                let key = percent_encode(key, NON_ALPHANUMERIC);
                let path = format!("/v1/kv/{key}{}", ttl.unwrap_or_default());
                let put = ApiRequest {
                    body: value.clone(),
                    ..ApiRequest::new(Method::PUT, &path, self.args.target.timeout_ms)
                };
                answer = self.ask(put).await?.judged()?;
            }
        }
        self.cursor = answer.judged()?.cursor().map(str::to_owned);
        Ok(())
    }

    /// Sends a request, and repeats it until the timeout while the peer is busy.
    async fn ask(&self, request: ApiRequest) -> Result<Answer, Failure> {
        let began = Instant::now();
        loop {
            let answer = self.peer.ask_unjudged(request.clone()).await?;
            if answer.status != StatusCode::TOO_MANY_REQUESTS
                || began.elapsed() >= self.args.target.timeout_ms
            {
                return Ok(answer);
            }
            sleep(BACKOFF).await;
        }
    }
}

/// How much has been committed: a bar on a terminal, and an occasional line elsewhere.
struct Progress {
    keys: u64,
    /// The lines with a `kind`.
    steps: u64,
    line: u64,
    total: Option<u64>,
    bar: ProgressBar,
    reported: Option<Instant>,
}

impl Progress {
    fn new(total: Option<u64>) -> Self {
        let style = ProgressStyle::with_template(match total {
            Some(_) => "{bar:30} {human_pos} of {human_len} lines, {eta} left",
            None => "{human_pos} lines imported",
        });
        let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr());
        Self {
            keys: 0,
            steps: 0,
            line: 0,
            total,
            bar: bar.with_style(style.expect("the templates are valid")),
            reported: None,
        }
    }

    fn advance(&mut self, keys: u64, steps: u64, line: u64) {
        self.keys += keys;
        self.steps += steps;
        let done = self.keys + self.steps;
        self.line = line;
        self.bar.set_position(done);
        let due = self.reported.is_none_or(|at| at.elapsed() >= REPORT);
        if due && self.bar.is_hidden() {
            self.reported = Some(Instant::now());
            let of = self.total.map(|total| format!(" of {total}"));
            let of = of.unwrap_or_default();
            let what = if self.steps == 0 { "keys" } else { "lines" };
            output::say(format_args!("{what} imported: {done}{of}"));
        }
    }

    fn summary(&self) -> String {
        match self.line {
            0 => NOTHING.to_owned(),
            line => format!("everything up to line {line} was imported"),
        }
    }
}
