//! `checkpoint list` and `verify`: commands that change no checkpoint and take no lock.

use std::{collections::BTreeMap, path::Path};

use quorate::{
    GenesisId, Index,
    checkpoints::{Depth, ListedCheckpoint, Listing, Problem, Vault, VaultError, is_denied},
    data_dir, with_causes,
};
use quorate_http::unstable::CheckpointBody;
use serde::Serialize;

use crate::base::{
    outcome::{Code, Failure},
    output::{self, Format, OutputArgs, columns},
    stdout::unprinted,
    words,
};

use super::{
    ListArgs, VerifyArgs,
    failure::{of_vault, rebuild},
    vaults,
};

/// A problem with one stored object.
#[derive(Debug, Serialize)]
struct ProblemBody {
    history: String,
    object: String,
    /// The description of the problem.
    problem: String,
    /// The checkpoints that cannot be used because of it.
    hurts: Vec<u64>,
}

/// Lists the checkpoints of all histories.
pub(super) async fn list(args: ListArgs) -> Result<(), Failure> {
    let mut checkpoints = Vec::new();
    // A history whose catalog is lost must not hide the other histories.
    let mut failed = None;
    for (history, path) in vaults(&args.directory)? {
        match read(&path).await {
            Ok(listing) => {
                let listed = listing.checkpoints.iter();
                checkpoints.extend(listed.map(|one| CheckpointBody::of(history, one)));
                for damaged in listing.damaged_catalogs {
                    output::say(format_args!(
                        "note: {damaged}; there may be newer checkpoints than those listed"
                    ));
                }
            }
            Err(error) => failed = Some(of_vault(&error, &args.directory)),
        }
    }
    if let Some(failure) = failed.take_if(|_| checkpoints.is_empty()) {
        return Err(failure);
    }
    let text = match args.output.format() {
        Format::Table if checkpoints.is_empty() => {
            format!("there are no checkpoints in {}\n", args.directory.display())
        }
        Format::Table => table(&checkpoints, args.output),
        Format::Json => output::line(&serde_json::json!({"checkpoints": checkpoints})),
        Format::Jsonl => checkpoints.iter().map(output::line).collect(),
    };
    output::print(text.as_bytes()).map_err(|error| unprinted(&error))?;
    failed.map_or(Ok(()), Err)
}

async fn read(path: &Path) -> Result<Listing, VaultError> {
    Vault::local(path)?.list().await
}

/// Formats checkpoints as a table.
pub(super) fn table(checkpoints: &[CheckpointBody], output: OutputArgs) -> String {
    let head = [
        "ID",
        "CURSOR",
        "COMMANDS",
        "ITEMS",
        "STATE BYTES",
        "BYTES",
        "CREATED",
        "HISTORY",
        "IDENTIFIER",
        "PINNED",
    ];
    let or_none = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    rows.extend(checkpoints.iter().map(|one| {
        vec![
            one.id.to_string(),
            one.cursor.to_string(),
            or_none(one.commands.as_ref().map(u64::to_string)),
            one.items.to_string(),
            one.state_bytes.to_string(),
            one.bytes.to_string(),
            words::time(&one.created),
            words::id(&one.history, output.full_ids).to_owned(),
            or_none(one.identifier.clone()),
            or_none(one.pinned.clone()),
        ]
    }));
    columns(&rows)
}

/// Checks the checkpoints of all histories, and reports their problems.
pub(super) async fn verify(args: VerifyArgs) -> Result<(), Failure> {
    let depth = if args.deep {
        Depth::Deep
    } else {
        Depth::Shallow
    };
    // Read the log first: a running peer compacts it only up to a checkpoint that already exists.
    let mut begins = log_begins(&args.directory);
    let mut problems = Vec::new();
    let (mut seen, mut lost) = (0, false);
    for (history, path) in vaults(&args.directory)? {
        match look(&path, depth).await {
            Ok((checkpoints, found)) => {
                seen += checkpoints.len();
                let newest = checkpoints.last().map(|one| one.about.cursor.index);
                begins.retain(|of, base| *of != history || newest < Some(*base));
                problems.extend(found.iter().map(|one| ProblemBody::of(history, one)));
            }
            Err(error @ VaultError::CatalogLost { .. }) => {
                lost = true;
                problems.push(ProblemBody {
                    history: history.to_string(),
                    object: path.join("catalog").display().to_string(),
                    problem: error.to_string(),
                    hurts: Vec::new(),
                });
            }
            Err(error) => return Err(of_vault(&error, &args.directory)),
        }
    }
    problems.extend(begins.into_iter().map(|(history, base)| ProblemBody {
        history: history.to_string(),
        object: args.directory.join("checkpoints").display().to_string(),
        problem: format!(
            "the log begins after index {}, but no checkpoint reaches that index",
            base.0
        ),
        hurts: Vec::new(),
    }));
    let text = match args.output.format() {
        Format::Table if problems.is_empty() => {
            format!("ok       {}\n", words::count(seen as u64, "checkpoint"))
        }
        Format::Table => problems.iter().map(ProblemBody::line).collect(),
        Format::Json => {
            output::line(&serde_json::json!({"checkpoints": seen, "problems": problems}))
        }
        Format::Jsonl => problems.iter().map(output::line).collect(),
    };
    output::print(text.as_bytes()).map_err(|error| unprinted(&error))?;
    if problems.is_empty() {
        return Ok(());
    }
    let directory = args.directory.display();
    let hint = match lost {
        _ if data_dir::is_in_use(&args.directory) && !data_dir::is_held(&args.directory) => {
            "keep the peer running, because it repairs the damage from its memory: `quorate \
             checkpoint create` waits for that. A pinned one stays until `quorate checkpoint unpin`"
                .to_owned()
        }
        true => rebuild(&args.directory),
        false => "start or restart the peer: it skips damaged checkpoints and recovers from its \
            log and the other peers. A pinned one stays until `quorate checkpoint unpin`"
            .to_owned(),
    };
    let message = format!("checkpoints in {directory} are damaged");
    Err(Failure::new(Code::Damaged, message, hint))
}

/// Returns the base index of each history whose log has been compacted. The result is empty if the
/// directory has no readable log.
fn log_begins(directory: &Path) -> BTreeMap<GenesisId, Index> {
    let inspection = data_dir::inspect(directory);
    let groups = inspection.map(|it| it.log.groups).unwrap_or_default();
    let begins = groups.into_iter();
    let begins = begins.filter_map(|group| Some((group.genesis?, group.base.index)));
    begins.filter(|(_, base)| *base > Index(0)).collect()
}

async fn look(
    path: &Path,
    depth: Depth,
) -> Result<(Vec<ListedCheckpoint>, Vec<Problem>), VaultError> {
    let vault = Vault::local(path)?;
    let listed = vault.list().await?.checkpoints;
    let mut found = vault.verify(depth).await?;
    // A permission error says nothing about damage, so it fails the check instead.
    if let Some(at) = found.iter().position(|one| is_denied(&one.why)) {
        return Err(found.swap_remove(at).why.into());
    }
    Ok((listed, found))
}

impl ProblemBody {
    fn of(history: GenesisId, problem: &Problem) -> Self {
        Self {
            history: history.to_string(),
            object: problem.object.clone(),
            problem: with_causes(&problem.why),
            hurts: problem.hurts.iter().map(|id| id.0).collect(),
        }
    }

    fn line(&self) -> String {
        let hurts: Vec<String> = self.hurts.iter().map(u64::to_string).collect();
        let hurts = match hurts.len() {
            0 => String::new(),
            1 => format!("; affects checkpoint {}", hurts[0]),
            _ => format!("; affects checkpoints {}", hurts.join(", ")),
        };
        format!("DAMAGED  {}{hurts}\n", self.problem)
    }
}
