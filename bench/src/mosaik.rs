//! The rows of the crate `mosaik`, measured by a program of its own.
//!
//! Its endpoints use iroh's public preset, which contacts name servers, a public directory and the
//! router. The program therefore runs in a network namespace that has only loopback.

use std::process::{Command, Stdio};

use anyhow::{Context as _, bail};
use serde::Deserialize;

use crate::programs::MOSAIK;

/// The line that the program prints.
#[derive(Debug, Deserialize)]
struct Line {
    row: String,
    value: f64,
}

/// Measures the row with this name.
pub(crate) fn value_of(row: &str) -> anyhow::Result<f64> {
    let output = network_namespace()?
        .arg(MOSAIK.path()?)
        .arg(row)
        .stderr(Stdio::inherit())
        .output()?;
    anyhow::ensure!(output.status.success(), "{row} could not be measured");
    let line: Line = serde_json::from_slice(&output.stdout)
        .with_context(|| format!("the program that measures {row} printed no value"))?;
    anyhow::ensure!(line.row == row, "{} was measured instead", line.row);
    Ok(line.value)
}

/// Returns a command that runs its arguments in a new network namespace with loopback up.
fn network_namespace() -> anyhow::Result<Command> {
    // A user's PATH may lack the directories of `ip`.
    const SCRIPT: &str = r#"PATH=$PATH:/usr/sbin:/sbin ip link set lo up && exec "$@""#;
    let mut cause = String::new();
    // Only root can do without a user namespace.
    for options in [&["--net"][..], &["--net", "--map-root-user"]] {
        let unshare = || {
            let mut command = Command::new("unshare");
            command.args(options).args(["sh", "-c", SCRIPT, "sh"]);
            command
        };
        cause = match unshare().arg("true").output() {
            Ok(output) if output.status.success() => return Ok(unshare()),
            Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            Err(error) => error.to_string(),
        };
    }
    bail!(
        "cannot create a network namespace: {cause}; install `unshare` and `ip` (Debian: \
         util-linux, iproute2), and run as root or allow user namespaces"
    )
}
