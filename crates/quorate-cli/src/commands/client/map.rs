//! `--map`: the option that points a key-value command at a named map with JSON values.

use clap::Args;

use crate::base::outcome::Failure;

use super::{
    Target,
    collection::{self, Collection},
};

/// The map of the key-value commands, whose values are bytes.
const KV: &str = "kv";

/// The map that a command works on.
#[derive(Debug, Args)]
pub(crate) struct MapArg {
    /// Use this map, whose values are JSON, in place of the map kv.
    #[arg(long, value_name = "NAME", value_parser = collection::name)]
    map: Option<String>,
}

/// The `--map` of a command that has no use for it, which exists to give a hint.
#[derive(Debug, Args)]
pub(crate) struct OnlyKv {
    #[arg(long, hide = true)]
    map: Option<String>,
}

impl MapArg {
    /// Returns the map, unless it is `kv`.
    pub(super) fn named<'a>(&'a self, target: &'a Target) -> Option<Collection<'a>> {
        let name = self.map.as_deref().filter(|name| *name != KV);
        name.map(|name| target.collection("map", name))
    }
}

impl OnlyKv {
    /// Fails if another map than `kv` was named.
    pub(super) fn check(&self, command: &str, hint: &str) -> Result<(), Failure> {
        match self.map.as_deref() {
            None | Some(KV) => Ok(()),
            Some(_) => Err(Failure::usage(
                format!("`quorate {command}` does not take --map"),
                hint,
            )),
        }
    }
}
