//! The option `--tag`, and joining the mesh with a name and tags.

use clap::Args;
use quorate::mesh::{JoinError, Mesh, MeshBuilder, check_tag};

use crate::base::outcome::{Code, Failure};

/// The tags of this peer.
#[derive(Debug, Args)]
pub struct TagArgs {
    /// A tag for this peer in the catalog, such as role=worker. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_tag)]
    tag: Vec<(String, String)>,
}

/// Parses `KEY=VALUE`. Spaces around either part are ignored.
pub fn parse_tag(text: &str) -> Result<(String, String), String> {
    let text = text.trim_start_matches('\u{feff}');
    let parts = text.split_once('=');
    let (key, value) = parts.ok_or("expected KEY=VALUE, such as role=worker")?;
    let (key, value) = (key.trim(), value.trim());
    check_tag(key, value).map_err(|error| error.to_string())?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Joins the mesh of a running peer.
pub async fn join_as(
    mut builder: MeshBuilder,
    name: Option<&str>,
    tags: &TagArgs,
) -> Result<Mesh, Failure> {
    if let Some(name) = name {
        builder = builder.name(name);
    }
    for (key, value) in &tags.tag {
        builder = builder.tag(key, value);
    }
    builder.join().await.map_err(|error| match error {
        JoinError::Record(error) => Failure::usage(error.to_string(), "check --tag and --name"),
        other => Failure::new(Code::Failed, other.to_string(), "try again"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_split_at_its_first_equals_sign_and_trimmed() {
        for (text, key, value) in [
            ("role=worker", "role", "worker"),
            ("\u{feff} query = a=b c\r", "query", "a=b c"),
            ("gpu=", "gpu", ""),
        ] {
            assert_eq!(parse_tag(text), Ok((key.to_owned(), value.to_owned())));
        }
        assert!(parse_tag("worker").unwrap_err().contains("KEY=VALUE"));
        assert!(parse_tag("=worker").unwrap_err().contains("tag key"));
    }
}
