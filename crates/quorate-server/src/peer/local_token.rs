//! The local administrator token of a peer without `--http-token-file`, and how commands find it.
//!
//! The rendezvous record of a durable peer names the token's file. A peer in memory has the token
//! in the record itself, which is private to the user and is removed with the peer. Every such peer
//! has a token from its start, so that the token exists before the group first requires one.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;
use quorate::{NetworkBuilder, rendezvous::PeerRecord, unstable::DATA_DIR_NOTE};
use quorate_http::unstable::{self as http, HTTP_NOTE};

use crate::base::{outcome::Failure, secret_file};

/// The name of the file in a data directory.
const FILE: &str = "admin-token";

/// The note that names the file.
const FILE_NOTE: &str = "admin-token-file";

/// The note that holds the token of a peer in memory.
const TOKEN_NOTE: &str = "admin-token";

/// Where a peer keeps its local token.
pub(crate) enum LocalToken {
    /// The peer has `--http-token-file`.
    None,
    InDirectory,
    InRecord(String),
}

impl LocalToken {
    /// Creates a token for a peer in memory.
    pub(crate) fn in_record() -> Result<Self, Failure> {
        Ok(Self::InRecord(HEXLOWER.encode(&secret_file::random_key()?)))
    }

    /// Adds the note by which commands find the token.
    pub(crate) fn note(&self, builder: NetworkBuilder, directory: Option<&Path>) -> NetworkBuilder {
        match (self, directory) {
            (Self::InRecord(token), _) => builder.note(TOKEN_NOTE, token),
            (Self::InDirectory, Some(directory)) => {
                let file = directory.join(FILE);
                let file = std::path::absolute(&file).unwrap_or(file);
                builder.note(FILE_NOTE, &file.to_string_lossy())
            }
            _ => builder,
        }
    }

    /// Returns the token of a peer in memory. The HTTP server creates that of a directory.
    pub(crate) fn in_memory(&self) -> Option<String> {
        match self {
            Self::InRecord(token) => Some(token.clone()),
            Self::None | Self::InDirectory => None,
        }
    }
}

/// Returns true if the record's peer serves HTTP at exactly `address`.
pub fn serves(record: &PeerRecord, address: SocketAddr) -> bool {
    let noted = record.notes.get(HTTP_NOTE);
    noted.is_some_and(|it| it.trim_start_matches("https://").parse() == Ok(address))
}

/// Returns the file with the local token of the record's peer, if it has one.
pub fn file_of(record: &PeerRecord) -> Option<PathBuf> {
    if record.notes.contains_key(http::LOCAL_TOKEN_NOTE) {
        return Some(Path::new(record.notes.get(DATA_DIR_NOTE)?).join(FILE));
    }
    record.notes.get(FILE_NOTE).map(PathBuf::from)
}

/// Returns the local token of the record's peer, if it has one.
pub fn of(record: &PeerRecord) -> Option<String> {
    let in_file = || secret_file::token(&file_of(record)?).ok();
    record.notes.get(TOKEN_NOTE).cloned().or_else(in_file)
}
