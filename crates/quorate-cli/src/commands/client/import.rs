//! `import`: writes the keys and values of an export, in batches.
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

use std::{
    fs::File,
    io::{self, BufReader, Seek as _, SeekFrom},
    os::fd::AsFd as _,
    panic::resume_unwind,
    path::{Path, PathBuf},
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
use quorate_api::{
    entry::{self, Entry, SHAPE, Values},
    escape,
    limits::IMPORT_BODY,
};
use quorate_client::unstable::{
    answer::Answer,
    call::{ApiRequest, Peer},
};
use serde_json::json;
use tokio::{sync::mpsc, time::sleep};

use crate::base::{
    limits::{IMPORT_BYTES, IMPORT_ITEMS},
    outcome::{Code, Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
};

use super::{Target, lines::Lines, screen};

/// Options of `quorate import`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each line is {\"key\":TEXT,\"value\":BASE64}, as `quorate export` writes it. With --text, \"value\"
is plain text. A line with \"ttl\", such as \"30s\", makes a key that expires after that time.

Existing keys are overwritten, and other keys stay. A file is checked completely before anything
is written. Input from a pipe is written as it arrives. The import as a whole is not atomic.

Examples:
  quorate import backup.jsonl
  echo '{\"key\":\"env\",\"value\":\"prod\"}' | quorate import --text -
  quorate export --group old | quorate import - --group new
")]
pub(crate) struct ImportArgs {
    /// The file to read, or - for stdin.
    file: PathBuf,
    /// Store each "value" as the text that it is, instead of decoding it as base64.
    #[arg(long)]
    text: bool,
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

/// Imports a file or stdin.
pub(crate) fn import(args: ImportArgs) -> Outcome {
    run(async {
        let input = Input::open(&args.file, Values::text_if(args.text))?;
        let total = input.check()?;
        let mut importer = Importer {
            peer: args.target.peer().await?,
            timeout: args.target.timeout_ms,
            progress: Progress::new(total),
            cursor: None,
            binary: None,
        };
        let ended = importer.import(input).await;
        importer.progress.bar.finish_and_clear();
        let keys = importer.progress.keys;
        if keys > 0 && !args.text {
            say_base64(importer.binary);
        }
        ended?;
        print(&match args.output.format() {
            Format::Table => format!("imported {}\n", screen::key_count(keys)),
            Format::Json | Format::Jsonl => {
                output::line(&json!({"imported": keys, "cursor": importer.cursor}))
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

struct Input {
    file: File,
    values: Values,
    name: String,
}

type InputLines<'a> = Lines<BufReader<&'a File>>;

impl Input {
    fn open(path: &Path, values: Values) -> Result<Self, Failure> {
        let (name, file) = if path.as_os_str() == "-" {
            let stdin = io::stdin().as_fd().try_clone_to_owned();
            ("stdin".to_owned(), stdin.map(File::from))
        } else {
            let name = escape::line(path.as_os_str().as_encoded_bytes());
            (name, File::open(path))
        };
        let file = file.map_err(|error| unreadable(&name, &error))?;
        Ok(Self { file, values, name })
    }

    /// Checks every line of a regular file and returns the number of keys. Leaves a pipe unread.
    fn check(&self) -> Result<Option<u64>, Failure> {
        let failed = |error| unreadable(&self.name, &error);
        if !self.file.metadata().map_err(failed)?.is_file() {
            return Ok(None);
        }
        let start = (&self.file).stream_position().map_err(failed)?;
        let (mut lines, mut keys) = (self.lines()?, 0);
        while self.next(&mut lines).map_err(noting(NOTHING))?.is_some() {
            keys += 1;
        }
        (&self.file).seek(SeekFrom::Start(start)).map_err(failed)?;
        Ok(Some(keys))
    }

    /// Passes each batch to `send`, until that returns false. The lines before a bad one are sent.
    fn read_batches(&self, mut send: impl FnMut(Batch) -> bool) -> Result<(), Failure> {
        let (mut lines, mut batch) = (self.lines()?, Batch::default());
        loop {
            let entry = match self.next(&mut lines) {
                Ok(Some(entry)) => entry,
                end => {
                    send(batch);
                    return end.map(drop);
                }
            };
            let fits = batch.body.len() + entry.line_len() <= IMPORT_BYTES;
            if !fits && !send(std::mem::take(&mut batch)) {
                return Ok(());
            }
            if batch.binary.is_none() && std::str::from_utf8(&entry.value).is_err() {
                batch.binary = Some(lines.number());
            }
            entry.write_line(&mut batch.body);
            batch.entries.push(entry);
            batch.last_line = lines.number();
            let is_due = batch.entries.len() == IMPORT_ITEMS || lines.is_drained();
            if is_due && !send(std::mem::take(&mut batch)) {
                return Ok(());
            }
        }
    }

    fn lines(&self) -> Result<InputLines<'_>, Failure> {
        let lines = Lines::new(
            BufReader::with_capacity(IMPORT_BYTES, &self.file),
            IMPORT_BODY,
        );
        lines.map_err(|error| unreadable(&self.name, &error))
    }

    fn next(&self, lines: &mut InputLines<'_>) -> Result<Option<Entry>, Failure> {
        let line = lines.next();
        let bad_line = |why: String, hint: String| {
            let (name, number, why) = (&self.name, lines.number(), escape::inert(&why));
            Failure::new(Code::Failed, format!("{name}, line {number}: {why}"), hint)
        };
        let hint = || match self.values {
            Values::Base64 => format!(
                "make each line one {SHAPE} in UTF-8, as `quorate export` does; add --text if the \
                 values are plain text"
            ),
            Values::Text => {
                r#"make each line one {"key":"KEY","value":"TEXT"} in UTF-8"#.to_owned()
            }
        };
        let line = line.map_err(|error| bad_line(error.to_string(), hint()))?;
        let entry = line.as_deref().map(|it| Entry::parse(it, self.values));
        entry.transpose().map_err(|why| match line.as_deref() {
            Some(entry::CUT_OFF) => bad_line(why, "run `quorate export` again".to_owned()),
            _ => bad_line(why, hint()),
        })
    }
}

fn unreadable(name: &str, error: &io::Error) -> Failure {
    Failure::new(
        Code::Failed,
        format!("cannot read {name}: {error}"),
        "name a text file of JSON lines, or use - to read them from stdin",
    )
}

/// Adds a line to an error that says what was imported.
fn noting(note: &str) -> impl FnOnce(Failure) -> Failure {
    move |mut failure| {
        failure.message = format!("{}\n  {note}", failure.message);
        failure
    }
}

struct Importer {
    peer: Peer,
    timeout: Duration,
    progress: Progress,
    /// A position at or after the last committed batch.
    cursor: Option<String>,
    /// The first line whose value is not UTF-8.
    binary: Option<u64>,
}

#[derive(Default)]
struct Batch {
    body: String,
    entries: Vec<Entry>,
    last_line: u64,
    /// The first line whose value is not UTF-8.
    binary: Option<u64>,
}

impl Importer {
    async fn import(&mut self, input: Input) -> Result<(), Failure> {
        let (batches, mut received) = mpsc::channel(1);
        // The runtime would wait at exit for a blocking task that reads an idle pipe.
        let reader = thread::Builder::new()
            .spawn(move || input.read_batches(|batch| batches.blocking_send(batch).is_ok()))
            .map_err(|error| unreadable("the input", &error))?;
        while let Some(batch) = received.recv().await {
            self.commit(batch).await?;
        }
        let read = reader.join().unwrap_or_else(|panic| resume_unwind(panic));
        read.map_err(noting(&self.progress.summary()))
    }

    async fn commit(&mut self, batch: Batch) -> Result<(), Failure> {
        self.binary = self.binary.or(batch.binary);
        if batch.entries.is_empty() {
            return Ok(());
        }
        self.send(batch.body, &batch.entries).await.map_err(|failure| {
            let note = format!(
                "the batch up to line {} was not acknowledged; before it, {}; importing again is \
                 safe",
                batch.last_line,
                self.progress.summary()
            );
            noting(&note)(failure)
        })?;
        self.progress
            .advance(batch.entries.len() as u64, batch.last_line);
        Ok(())
    }

    async fn send(&mut self, body: String, entries: &[Entry]) -> Result<(), Failure> {
        let kind = HeaderValue::from_static("application/x-ndjson");
        let batch = ApiRequest {
            headers: HeaderMap::from_iter([(CONTENT_TYPE, kind)]),
            body: body.into(),
            ..ApiRequest::new(Method::POST, "/v1/import", self.timeout)
        };
        let mut answer = self.ask(batch).await?;
        let is_refused = answer.is_error("malformed") || answer.is_error("too_large");
        if is_refused && entries.iter().any(|entry| entry.ttl.is_some()) {
            for Entry { key, value, ttl } in entries {
                let ttl = ttl.map(|ttl| format!("?ttl={}ms", ttl.as_millis()));
                let key = percent_encode(key, NON_ALPHANUMERIC);
                let path = format!("/v1/kv/{key}{}", ttl.unwrap_or_default());
                let put = ApiRequest {
                    body: value.clone(),
                    ..ApiRequest::new(Method::PUT, &path, self.timeout)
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
            if answer.status != StatusCode::TOO_MANY_REQUESTS || began.elapsed() >= self.timeout {
                return Ok(answer);
            }
            sleep(BACKOFF).await;
        }
    }
}

/// How much has been committed: a bar on a terminal, and an occasional line elsewhere.
struct Progress {
    keys: u64,
    line: u64,
    total: Option<u64>,
    bar: ProgressBar,
    reported: Option<Instant>,
}

impl Progress {
    fn new(total: Option<u64>) -> Self {
        let style = ProgressStyle::with_template(match total {
            Some(_) => "{bar:30} {human_pos} of {human_len} keys, {eta} left",
            None => "{human_pos} keys imported",
        });
        let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr());
        Self {
            keys: 0,
            line: 0,
            total,
            bar: bar.with_style(style.expect("the templates are valid")),
            reported: None,
        }
    }

    fn advance(&mut self, keys: u64, line: u64) {
        self.keys += keys;
        self.line = line;
        self.bar.set_position(self.keys);
        let due = self.reported.is_none_or(|at| at.elapsed() >= REPORT);
        if due && self.bar.is_hidden() {
            self.reported = Some(Instant::now());
            let of = self.total.map(|total| format!(" of {total}"));
            let of = of.unwrap_or_default();
            output::say(format_args!("keys imported: {}{of}", self.keys));
        }
    }

    fn summary(&self) -> String {
        match self.line {
            0 => NOTHING.to_owned(),
            line => format!("everything up to line {line} was imported"),
        }
    }
}
