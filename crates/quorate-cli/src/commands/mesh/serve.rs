//! `quorate serve`: offers a command as a function.

mod process;

use std::{ffi::OsString, sync::Arc};

use bytes::Bytes;
use clap::Args;
use futures::stream;
use quorate::mesh::{CallContext, Function, Handler, Mesh, ServeError};
use quorate_api::escape;

use self::process::{Process, Program};
use super::{MeshArgs, Session, call::function_name, required};
use crate::{
    base::{
        outcome::{Failure, Outcome},
        output, words,
    },
    peer::tags::parse_tag,
};

const EXAMPLES: &str = "\
Each call runs COMMAND once, without a shell. The request is its stdin and its stdout is the reply.
If COMMAND fails, the caller gets its exit status and the end of its stderr. A cancelled call ends
COMMAND and its children with SIGTERM, and a second later with SIGKILL. So does killing `serve`.

COMMAND sees QUORATE_FUNCTION, QUORATE_CALLER (the caller's id) and QUORATE_CALL_TIMEOUT_MS.

Every peer with the network's secret can call. Ctrl-C lets running calls finish, and a second Ctrl-C
cancels them.

Examples:
  quorate serve upper -- tr a-z A-Z
  quorate serve thumbnail --tag gpu=yes --concurrency 2 -- convert - -resize 64x64 -
  quorate serve log --stream -- tail -f app.log
";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ServeArgs {
    /// The function's name.
    #[arg(value_name = "NAME", value_parser = function_name)]
    function: String,
    /// The program to run for each call, and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
    /// Run at most this many calls at a time.
    #[arg(long, value_name = "N", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    concurrency: u32,
    /// Send each line of stdout as soon as it is written.
    #[arg(long)]
    stream: bool,
    /// Accept calls only from peers with this tag. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_tag)]
    require: Vec<(String, String)>,
    #[command(flatten)]
    mesh: MeshArgs,
}

pub(crate) fn run(args: ServeArgs) -> Outcome {
    let program = match Program::find(&args.function, args.command) {
        Ok(program) => Arc::new(program),
        Err(failure) => return failure.into(),
    };
    let function = Function::named(&args.function).concurrency(args.concurrency);
    super::run(args.mesh, async move |session: &mut Session| {
        let handler = serve(
            &session.mesh,
            &function,
            &args.require,
            args.stream,
            Arc::clone(&program),
        );
        let handler = handler.map_err(|error| {
            let message = format!("cannot serve the function: {error}");
            Failure::usage(message, "use fewer or shorter tags")
        })?;
        let (name, peer) = (escape::word(args.function.as_bytes()), session.mesh.peer());
        output::say(format_args!("serving {name} as peer {}", peer.short()));
        session.interrupted().await;
        if let running @ 1.. = handler.running() {
            let calls = words::count(running as u64, "call");
            output::say(format_args!("waiting for {calls}; press Ctrl-C to cancel"));
        }
        tokio::select! {
            () = handler.shutdown() => {}
            () = session.interrupted() => {}
        }
        // The commands of cancelled calls must not outlive this process.
        program.ended().await;
        Ok(())
    })
}

fn serve(
    mesh: &Mesh,
    function: &Function<Bytes, Bytes>,
    tags: &[(String, String)],
    streams: bool,
    program: Arc<Program>,
) -> Result<Handler, ServeError> {
    let mut handler = mesh.handler(function);
    if !tags.is_empty() {
        handler = handler.require(required(tags));
    }
    let start = move |context: CallContext, request| program.start(&context, request);
    if !streams {
        return handler.serve(move |context, request| {
            let process = start(context, request);
            async move { process?.output().await }
        });
    }
    handler.serve_stream(move |context, request| {
        let next = async |process: Result<Process, String>| {
            let mut process = process?;
            Ok(process.line().await?.map(|line| (line, Ok(process))))
        };
        stream::try_unfold(start(context, request), next)
    })
}
