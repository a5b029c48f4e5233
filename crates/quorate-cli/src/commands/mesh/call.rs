//! `quorate call`: calls a function and prints its reply.

use std::{
    ffi::OsString,
    io::{IsTerminal as _, Read as _, stdin},
    time::Duration,
};

use bytes::Bytes;
use clap::Args;
use futures::StreamExt as _;
use quorate::{
    PeerId,
    mesh::{
        CallError, Caller, Function, Mesh, RecordError, UnavailableCause, UnknownCause, check_name,
        limits::CALL_PAYLOAD,
    },
};
use quorate_api::escape;

use super::{MeshArgs, Session, required};
use crate::{
    base::{
        limits::{CALL_NOTICE, CALL_SURVEY},
        outcome::{Code, Failure, Outcome},
        output,
        words::{self, parse},
    },
    peer::tags::parse_tag,
};

/// The largest request: a payload without its length prefix.
const REQUEST: usize = CALL_PAYLOAD - 4;

const EXAMPLES: &str = "\
The exit code is 1 if the handler failed, 3 if the call did not run because no handler accepted it,
and 5 if it is unknown whether the call ran. Ctrl-C cancels the call.

Examples:
  quorate call upper hello
  quorate call thumbnail --require gpu=yes --idempotent < photo.png > small.png
  quorate call uptime --all
";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CallArgs {
    /// The function's name.
    #[arg(value_name = "NAME", value_parser = function_name)]
    function: String,
    /// The request, or - for stdin. The default is stdin, or nothing if stdin is a terminal.
    #[arg(allow_negative_numbers = true)]
    request: Option<OsString>,
    /// The deadline for finding a handler and for its whole reply.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse::duration)]
    timeout: Duration,
    /// Try another handler even if the call may have run.
    #[arg(long)]
    idempotent: bool,
    /// Call every handler, and start each line of a reply with its peer.
    #[arg(long)]
    all: bool,
    /// Use only handlers with this tag. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_tag)]
    require: Vec<(String, String)>,
    #[command(flatten)]
    mesh: MeshArgs,
}

pub(crate) fn run(args: CallArgs) -> Outcome {
    let request = match read_request(args.request) {
        Ok(request) => request,
        Err(failure) => return failure.into(),
    };
    let mut function = Function::named(&args.function).timeout(args.timeout);
    if args.idempotent {
        function = function.idempotent();
    }
    super::run(args.mesh, async move |session: &mut Session| {
        let caller = session
            .mesh
            .caller(&function)
            .require(required(&args.require));
        let call = Call {
            mesh: session.mesh.clone(),
            caller,
            name: escape::word(args.function.as_bytes()),
            timeout: args.timeout,
            discovery_hint: session.hint(),
        };
        tokio::select! {
            result = call.one(&request), if !args.all => result,
            result = call.all(&request), if args.all => result,
            never = call.notice() => match never {},
            () = session.interrupted() => {
                let hint = "if a handler had the call, it may have run partly or completely";
                Err(Failure::new(Code::Timeout, "the call was cancelled", hint))
            }
        }
    })
}

pub(super) fn function_name(text: &str) -> Result<String, RecordError> {
    check_name(text).map(|()| text.to_owned())
}

fn read_request(argument: Option<OsString>) -> Result<Bytes, Failure> {
    match argument {
        Some(request) if request != "-" => return Ok(request.into_encoded_bytes().into()),
        None if stdin().is_terminal() => return Ok(Bytes::new()),
        _ => {}
    }
    let mut request = Vec::new();
    match stdin().take(REQUEST as u64 + 1).read_to_end(&mut request) {
        Ok(..=REQUEST) => Ok(request.into()),
        Ok(_) => Err(Failure::usage(
            format!("the request is larger than the limit of {REQUEST} bytes"),
            "send it in smaller parts, or send the name of a file",
        )),
        Err(error) => Err(Failure::usage(
            format!("cannot read the request from stdin: {error}"),
            "put the request after the function's name",
        )),
    }
}

struct Call {
    mesh: Mesh,
    caller: Caller<Bytes, Bytes>,
    /// The function's name, escaped.
    name: String,
    timeout: Duration,
    discovery_hint: String,
}

impl Call {
    async fn one(&self, request: &Bytes) -> Result<(), Failure> {
        let mut replies = self.caller.call_stream(request);
        while let Some(reply) = replies.next().await {
            let mut reply = reply.map_err(|error| self.failure(error))?;
            if output::is_terminal() && !reply.is_empty() {
                reply = lines("", &reply).into();
            }
            if !print(reply).await? {
                break;
            }
        }
        Ok(())
    }

    async fn all(&self, request: &Bytes) -> Result<(), Failure> {
        // This peer has just started, so the first handler in its catalog is rarely the only one.
        let started = tokio::time::Instant::now();
        let catalog = self.mesh.catalog();
        let found = catalog.wait_for(|_| self.caller.handlers().pop());
        if tokio::time::timeout(self.timeout, found).await.is_ok() {
            tokio::time::sleep(CALL_SURVEY.min(self.timeout / 4)).await;
        }
        let left = self.timeout.saturating_sub(started.elapsed());
        let replies = self.caller.clone().timeout(left).call_all(request).await;
        let mut replies = replies.map_err(|error| self.failure(error))?;
        let (mut total, mut failed) = (0, 0);
        while let Some((peer, reply)) = replies.next().await {
            let peer = self.label(peer);
            total += 1;
            match reply {
                Ok(reply) => _ = print(lines(&format!("{peer}: "), &reply).into()).await?,
                Err(error) => {
                    failed += 1;
                    output::say(format_args!("{peer}: {}", handler_error(&error)));
                }
            }
        }
        if failed == 0 {
            return Ok(());
        }
        let message = format!("{failed} of {} failed", words::count(total, "handler"));
        let hint = "the errors are above; `quorate peers` lists the peers";
        Err(Failure::new(Code::Failed, message, hint))
    }

    /// Explains a wait for a handler, once.
    async fn notice(&self) -> std::convert::Infallible {
        tokio::time::sleep(CALL_NOTICE).await;
        if self.caller.handlers().is_empty() {
            output::say(format_args!("waiting for a handler of {}", self.name));
        }
        std::future::pending().await
    }

    fn label(&self, peer: PeerId) -> String {
        let info = self.mesh.catalog().get(peer);
        match info.as_ref().and_then(|info| info.name()) {
            Some(name) => escape::word(name.as_bytes()),
            None => peer.short(),
        }
    }

    fn failure(&self, error: CallError) -> Failure {
        let (name, timeout) = (&self.name, humantime::format_duration(self.timeout));
        let message = match &error {
            CallError::Unavailable(cause) => {
                format!("{name} did not run within {timeout}: {cause}")
            }
            error => text(error.to_string().as_bytes()),
        };
        let (code, hint) = match error {
            CallError::Unavailable(cause) => (Code::NotFound, self.hint(&cause)),
            CallError::Unknown { cause, .. } => {
                let repeat = match cause {
                    UnknownCause::Deadline => "--timeout allows more time",
                    _ => "--idempotent tries another handler",
                };
                let hint = format!("check the call's effects before you repeat it; {repeat}");
                (Code::Timeout, hint)
            }
            CallError::Rejected { .. } | CallError::Reply { .. } => {
                let hint = "requests and replies must be bytes or text";
                (Code::Failed, hint.to_owned())
            }
            _ => {
                let hint = "the handler ran; check the request, and the handler's log";
                (Code::Failed, hint.to_owned())
            }
        };
        Failure::new(code, message, hint)
    }

    fn hint(&self, cause: &UnavailableCause) -> String {
        let hint = match cause {
            UnavailableCause::NoHandler if self.mesh.catalog().snapshot().len() == 1 => {
                let start = "start a handler with `quorate serve NAME -- COMMAND`";
                return format!("{start}; {}", self.discovery_hint);
            }
            UnavailableCause::NoHandler => {
                "check the name with `quorate peers`, or run `quorate serve NAME -- COMMAND`"
            }
            UnavailableCause::NoMatch => "compare --require with the tags in `quorate peers`",
            UnavailableCause::Denied => "add the tags that the handler requires with --tag",
            UnavailableCause::Busy => "raise --timeout, or the handler's --concurrency",
            _ => "check that the handler is running, and that UDP to its address is not blocked",
        };
        hint.to_owned()
    }
}

/// Describes the failure of one handler of `--all`, which need not have taken until the deadline.
fn handler_error(error: &CallError) -> String {
    match error {
        CallError::Unavailable(UnavailableCause::Unreachable) => {
            "the call did not run, because the handler is unreachable".to_owned()
        }
        error => text(error.to_string().as_bytes()),
    }
}

/// Returns a handler's bytes as text that a terminal only displays. Tabs and line breaks stay.
fn text(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes).replace("\r\n", "\n");
    let parts: Vec<String> = text.split('\t').map(escape::inert).collect();
    parts.join("\t")
}

/// Returns [`text`] as complete lines that start with `prefix`. There is at least one.
fn lines(prefix: &str, bytes: &[u8]) -> String {
    let text = text(bytes);
    let lines = text.strip_suffix('\n').unwrap_or(&text).split('\n');
    lines.flat_map(|line| [prefix, line, "\n"]).collect()
}

/// Prints on a blocking thread, so that a full pipe delays neither Ctrl-C nor the connection.
/// Returns false if the reader has closed the pipe.
async fn print(bytes: Bytes) -> Result<bool, Failure> {
    let printed = tokio::task::spawn_blocking(move || output::print_on(&bytes)).await;
    let printed = printed.unwrap_or_else(|error| Err(error.into()));
    printed.map_err(|error| {
        let message = format!("the call ran, but its reply cannot be printed: {error}");
        Failure::new(Code::Failed, message, "check where stdout is redirected to")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_keeps_its_layout_and_cannot_control_the_terminal() {
        assert_eq!(lines("", b"a\tb\r\nc"), "a\tb\nc\n");
        assert_eq!(lines("p: ", b"a\n\x1b[2J\n"), "p: a\np: \\u001b[2J\n");
        assert_eq!(lines("p: ", b""), "p: \n");
    }
}
