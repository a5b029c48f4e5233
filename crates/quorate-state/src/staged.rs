//! Staging files: the received chunks of a snapshot, so that a catch-up can resume after a crash.
//!
//! ```text
//! file   = 1 items digest record*     numbers little-endian; items has 8 bytes, the digest 32
//! record = length chunk               the length has 4 bytes; the chunk is as a provider sent it
//! ```
//!
//! Each chunk is verified against the digest again when the file is read. The file therefore has no
//! checksums and is never synced: torn or corrupt chunks are dropped and fetched again. It also
//! does not matter whether the snapshot is still available, because the next snapshot shares most
//! nodes with it and finds them by hash. A chunk of single items has no proof. Its items are only
//! candidates for the next snapshot's leaves, each of which is checked against its hash.

use std::io::{self, ErrorKind, Read};

use quorate_core::{Digest, GenesisId, limits::BULK_FRAME};

use crate::{
    replica::salt,
    tree::{Assembly, Rebuild, assembly::Rejected, patch::has_items},
};

const FORMAT: u8 = 1;

/// Returns the header of a staging file.
pub fn header(items: u64, digest: Digest) -> Vec<u8> {
    [&[FORMAT][..], &items.to_le_bytes(), &digest.0].concat()
}

/// Returns the length prefix of a chunk's record.
pub fn before(chunk: &[u8]) -> [u8; 4] {
    u32::try_from(chunk.len()).unwrap_or(u32::MAX).to_le_bytes()
}

/// Reads a staging file of the history `genesis`, up to the first incomplete or invalid chunk.
///
/// Costs as much as verifying the chunks. Allocations are bounded by the file's actual size.
///
/// # Errors
///
/// Only I/O errors of `file`. A file without a valid header gives `Ok(None)`.
pub fn read(genesis: GenesisId, file: &mut dyn Read) -> io::Result<Option<Assembly>> {
    read_with_parts(genesis, file, &mut std::iter::empty())
}

/// As [`read`], and also takes the leading parts of the snapshot's checkpoint.
pub(crate) fn read_with_parts(
    genesis: GenesisId,
    file: &mut dyn Read,
    parts: &mut dyn Iterator<Item = Vec<u8>>,
) -> io::Result<Option<Assembly>> {
    let mut header = [0; 41];
    if !fill(file, &mut header)? || header[0] != FORMAT {
        return Ok(None);
    }
    let (mut items, mut digest) = ([0; 8], [0; 32]);
    items.copy_from_slice(&header[1..9]);
    digest.copy_from_slice(&header[9..]);
    let items = u64::from_le_bytes(items);
    let mut assembly = Assembly::new(Digest(digest), items, salt(genesis));
    let mut leading = Rebuild::new(salt(genesis));
    for part in parts {
        if leading.push(&part).is_err() {
            break;
        }
    }
    assembly.keep_leading(&leading.into_leading());
    let (mut length, mut chunk) = ([0; 4], Vec::new());
    while fill(file, &mut length)? {
        let length = u32::from_le_bytes(length) as usize;
        chunk.clear();
        if length > BULK_FRAME || file.take(length as u64).read_to_end(&mut chunk)? < length {
            break;
        }
        if has_items(&chunk) {
            assembly.keep_loose(&chunk);
            continue;
        }
        // The leaf of an intact piece may have been dropped before it was written.
        if !matches!(assembly.offer(&chunk), Ok(_) | Err(Rejected::NotWanted)) {
            break;
        }
    }
    Ok(Some(assembly))
}

/// Fills `bytes`; false if the file ends before that.
fn fill(file: &mut dyn Read, bytes: &mut [u8]) -> io::Result<bool> {
    match file.read_exact(bytes) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::tree::{Tree, chunk::Want};

    const GENESIS: GenesisId = GenesisId([5; 16]);

    /// A file with all items of a tree in several chunks, and where each of them ends.
    fn file(items: u32) -> (Vec<u8>, Vec<usize>) {
        let mut tree = Tree::new(salt(GENESIS));
        for item in 0..items {
            tree.insert(&item.to_be_bytes(), &[7; 30]).unwrap();
        }
        let (mut file, mut ends) = (header(tree.len(), tree.digest()), Vec::new());
        let mut start = 0;
        while start < tree.len() {
            let want = Want {
                start,
                end: tree.len(),
                offset: 0,
                max_items: 100,
                max_bytes: 100_000,
            };
            let chunk = tree.read_range(&want).unwrap();
            file.extend(before(&chunk.encoded));
            file.extend(&chunk.encoded);
            ends.push(file.len());
            start = chunk.ranks.end;
        }
        (file, ends)
    }

    fn items(file: &[u8]) -> Option<(u64, u64)> {
        let assembly = read(GENESIS, &mut &file[..]).unwrap();
        assembly.map(|assembly| assembly.items())
    }

    proptest! {
        #[test]
        fn the_intact_part_of_a_torn_or_corrupt_file_is_read(
            cut in 0_usize..30_000, at in 0_usize..30_000, flip in 1_u8..
        ) {
            let (mut file, ends) = file(1_000);
            prop_assert_eq!(items(&file), Some((1_000, 1_000)));
            let cut = cut.min(file.len());
            let whole = ends.iter().filter(|end| **end <= cut).count() as u64;
            let found = items(&file[..cut]);
            prop_assert_eq!(found.is_some(), cut >= 41);
            let items_of = found.map_or(whole, |(items, _)| items);
            prop_assert!(items_of >= whole && (items_of > 0) == (whole > 0));
            let at = at % file.len();
            file[at] ^= flip;
            let before = ends.iter().filter(|end| **end <= at).count();
            let found = items(&file).map_or(0, |(items, _)| items);
            prop_assert!(found < 1_000 && (found > 0) == (at >= 41 && before > 0));
        }
    }
}
