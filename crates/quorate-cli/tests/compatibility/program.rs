//! The binaries under test: this build, and the release that `.ci/compat` names.
//!
//! `QUORATE_UPGRADE_FROM` is the path of a released binary, and `QUORATE_RELEASE` is its version.
//! The binary cannot be asked, because release 0.1.1 reports the version 0.1.0. Without the
//! variables this build takes the release's place, so that every test run exercises the tests.

use std::{collections::BTreeMap, env, path::PathBuf, process::Command};

use quorate_tests::{Ran, Request, Response, Up, World, finish, settles, skip};
use serde_json::Value;

/// A `quorate` binary.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) path: PathBuf,
    pub(crate) version: String,
}

impl Program {
    pub(crate) fn this_build() -> Self {
        Self {
            path: env!("CARGO_BIN_EXE_quorate").into(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    pub(crate) fn released() -> Option<Self> {
        Some(Self {
            path: env::var_os("QUORATE_UPGRADE_FROM")?.into(),
            version: env::var("QUORATE_RELEASE").expect("QUORATE_RELEASE names the version"),
        })
    }

    /// Returns the release if there is one, and otherwise this build.
    pub(crate) fn old() -> Self {
        Self::released().unwrap_or_else(Self::this_build)
    }

    /// Returns [`Self::old`], and reports if the test can only upgrade this build to itself.
    pub(crate) fn upgraded_from() -> Self {
        if Self::released().is_none() {
            skip(
                "release",
                "this build stands in for a release; run .ci/compat",
            );
        }
        Self::old()
    }

    /// Returns true for 0.1.0, which has only maps, and no mesh, backup or OpenAPI description.
    pub(crate) fn is_first_release(&self) -> bool {
        self.version == "0.1.0"
    }

    /// Returns true for 0.1.0 and 0.1.1, which lack machine version 3, access control, quotas and
    /// the comparison of digests.
    pub(crate) fn is_before_0_1_2(&self) -> bool {
        self.is_first_release() || self.version == "0.1.1"
    }

    /// Prepares a command in the environment of `world`.
    pub(crate) fn command(&self, world: &World, arguments: &[&str]) -> Command {
        let mut command = world.command_of(&self.path, arguments);
        // Fixtures name files by relative paths, so that they record no path of the writer.
        command.current_dir(world.home());
        command
    }

    pub(crate) fn run(&self, world: &World, arguments: &[&str]) -> Ran {
        finish(self.command(world, arguments), b"")
    }

    pub(crate) fn up(&self, world: &World, options: &[&str]) -> Up {
        Up::start(self.command(world, &[&["up"], options].concat()))
    }
}

/// Repeats a request until it succeeds.
#[track_caller]
pub(crate) fn succeed(peer: &Up, request: &Request) -> Response {
    settles("the request succeeds", || {
        let response = request.send(peer.http).ok_or("no response")?;
        match response.status {
            200 => Ok(response),
            _ => Err(String::from_utf8_lossy(&response.body).into_owned()),
        }
    })
}

/// Returns all keys of a peer's group with their values in base64.
pub(crate) fn export(peer: &Up) -> BTreeMap<String, String> {
    let body = succeed(peer, &Request::get("/v1/export")).body;
    let lines = serde_json::Deserializer::from_slice(&body).into_iter::<Value>();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let lines = lines.map(Result::unwrap);
    lines
        .map(|it| (text(&it["key"]), text(&it["value"])))
        .collect()
}

/// Waits until the backup can restore all that `peer` has applied by now, and returns that index.
pub(crate) fn wait_backed_up(peer: &Up) -> u64 {
    let applied = succeed(peer, &Request::get("/v1/kv?limit=1"));
    let applied = applied
        .cursor()
        .rsplit('/')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    settles("the backup has the writes", || {
        let backup = &peer.status()["backup"];
        let is_stored = backup["restorable_index"].as_u64() >= Some(applied);
        is_stored.then_some(applied).ok_or(backup.to_string())
    })
}
