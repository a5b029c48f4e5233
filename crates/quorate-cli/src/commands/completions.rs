//! `quorate completions`: prints a shell completion script.

use clap::Args;
use clap_complete::Shell;

use crate::base::{outcome::Outcome, output};

/// Options of `quorate completions`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  source <(quorate completions bash)
  quorate completions zsh > ~/.zfunc/_quorate
  quorate completions fish > ~/.config/fish/completions/quorate.fish
")]
pub(crate) struct CompletionsArgs {
    /// The shell.
    shell: Shell,
}

/// Prints the script.
pub(crate) fn run(args: &CompletionsArgs, mut command: clap::Command) -> Outcome {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "quorate", &mut script);
    match output::print(&script) {
        Ok(()) => Outcome::Well,
        Err(error) => Outcome::Failed(error.into()),
    }
}
