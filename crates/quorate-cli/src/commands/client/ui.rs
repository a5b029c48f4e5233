//! `ui`: prints or opens the address of a peer's dashboard.

use clap::Args;
use quorate_client::unstable::call::ApiRequest;

use crate::base::{
    browser::open_browser,
    outcome::{Code, Failure, Outcome},
    runtime::run,
    stdout::print,
};

use super::Target;

/// Options of `quorate ui`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate ui --open
  quorate ui --http db1:8080             the page asks for the token, if the peer has one
")]
pub(crate) struct UiArgs {
    /// Also open the address in the default browser.
    #[arg(long)]
    open: bool,
    #[command(flatten)]
    target: Target,
}

/// Prints the address, after checking that the peer serves the page.
pub(crate) fn ui(args: UiArgs) -> Outcome {
    run(async {
        let peer = args.target.peer_to_diagnose().await?;
        let request = ApiRequest::get("/ui", args.target.timeout_ms);
        let answer = peer.ask_unjudged(request).await?;
        if answer.status == hyper::StatusCode::NOT_FOUND {
            return Err(Failure::new(
                Code::Failed,
                format!("the peer at {peer} runs a release without a dashboard"),
                "upgrade that peer, or name another one with --http ADDRESS",
            ));
        }
        answer.judged()?;
        let address = format!("{peer}/ui");
        print(&format!("{address}\n"))?;
        if args.open {
            open_browser(&address);
        }
        Ok(())
    })
}
