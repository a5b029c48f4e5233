//! `quorate simulate --html`: chooses the run to show, and writes its page.
//!
//! The page records a second run of the scenario, because the run's length is then known.

use std::{fs, path::Path};

use anyhow::{Context as _, bail};
use quorate_sim::{Batch, html};

use super::{Work, files, summary::ShrunkDetail};
use crate::base::output;

/// Checks before the run, which may be long, that the page will replace nothing but a page.
pub(super) fn check(path: &Path) -> anyhow::Result<()> {
    let name = path.display();
    let is_html = |it: &std::ffi::OsStr| ["html", "htm"].iter().any(|e| it.eq_ignore_ascii_case(e));
    if path.is_dir() {
        bail!("{name} is a directory; pass a file name such as run.html");
    }
    if path.is_file() && !path.extension().is_some_and(is_html) {
        bail!("{name} exists and is not an .html file; pass a file name such as run.html");
    }
    match path.parent().filter(|it| !it.is_empty() && !it.is_dir()) {
        Some(parent) => bail!("{} is not a directory; create it first", parent.display()),
        None => Ok(()),
    }
}

/// Writes the page of the shrunk scenario, or else of the first failure, or else of the first run.
pub(super) fn write(
    path: &Path,
    work: &Work,
    batch: &Batch,
    shrunk: Option<&ShrunkDetail>,
) -> anyhow::Result<()> {
    let (scenario, replay) = match (shrunk, batch.failures.first(), work) {
        (Some(ShrunkDetail { file, .. }), ..) => (
            files::read(Path::new(file))?.scenario,
            format!("quorate simulate --scenario {file}"),
        ),
        (None, Some(failed), _) => (work.scenario(failed.seed), failed.replay.clone()),
        (None, None, Work::Seeds(seeds, options)) => {
            (work.scenario(seeds.start), options.replay(seeds.start))
        }
        (None, None, Work::One(scenario, replay)) => (*scenario.clone(), replay.clone()),
    };
    let name = path.display();
    fs::write(path, html(&scenario, &replay))
        .with_context(|| format!("the page cannot be written to {name}"))?;
    output::say(format_args!(
        "wrote the run of seed {} to {name}",
        scenario.seed
    ));
    Ok(())
}
