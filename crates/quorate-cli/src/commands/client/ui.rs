//! `ui`: prints or opens the address of a peer's dashboard.

use clap::Args;
use quorate_client::unstable::call::ApiRequest;

use crate::{
    outcome::{Code, Failure, Outcome},
    output,
};

use super::{Target, print, run};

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

/// Opens a page in the default browser. A failure is only a warning: the address is printed.
pub(crate) fn open_browser(address: &str) {
    if let Err(error) = open::that_detached(address) {
        output::say(format_args!(
            "warning: cannot start a browser: {error}\nhint: open the address yourself"
        ));
    }
}
