//! Disk corruption. It hits only synced and sealed data, because recovery may treat damage after
//! the seal as a torn tail.

use bytes::Bytes;
use quorate_store::{
    MemoryFiles,
    superblock::{NAMES, Superblock},
};

use crate::{scenario::fault::Damage, util::rng::MILLION};

/// How many bytes a misdirected write has.
const MISDIRECTED: usize = 512;

/// Damages files; tells whether there was anything to damage.
pub(crate) fn damage(files: &mut MemoryFiles, damage: Damage) -> bool {
    let sealed = sealed(files);
    match damage {
        Damage::Rot { place } => {
            let Some((name, at)) = find(&sealed, place) else {
                return false;
            };
            edit(files, name, |content| content[at] ^= 1 << (place % 8));
        }
        Damage::Misdirected { meant, place } => {
            let (Some((from, start)), Some((to, at))) =
                (find(&sealed, meant), find(&sealed, place))
            else {
                return false;
            };
            let source = files.content(from).unwrap_or_default();
            let most = length_of(&sealed, to) - at;
            // Unsealed bytes must stay intact, because recovery could not detect their loss.
            let end = (start + MISDIRECTED.min(most)).min(length_of(&sealed, from));
            let piece = source[start..end].to_vec();
            // The intended location keeps its previous content, which is zeros.
            edit(files, from, |content| content[start..end].fill(0));
            edit(files, to, |content| {
                content[at..at + piece.len()].copy_from_slice(&piece);
            });
        }
        Damage::Truncated { place } => {
            let Some((name, at)) = find(&sealed, place) else {
                return false;
            };
            edit(files, name, |content| content.truncate(at));
        }
        Damage::Missing { place } => {
            let Some((name, _)) = find(&sealed, place) else {
                return false;
            };
            files.remove(name);
        }
        Damage::LostName => {
            let Some((name, _)) = sealed.last() else {
                return false;
            };
            files.remove(name);
        }
        Damage::Superblock { second } => {
            // If a crash has torn the other copy, this fault would destroy both.
            let other = files.content(NAMES[usize::from(!second)]);
            if other.is_none_or(|copy| Superblock::decode(&Bytes::from(copy)).is_err()) {
                return false;
            }
            spoil(files, NAMES[usize::from(second)]);
        }
        Damage::Superblocks => NAMES.into_iter().for_each(|name| spoil(files, name)),
        // Checkpoints are not among the log's files.
        Damage::Checkpoint => return false,
        Damage::Wiped => {
            let names: Vec<String> = files.names().map(str::to_owned).collect();
            names.iter().for_each(|name| files.remove(name));
        }
    }
    true
}

/// Returns the files of the log, in order, and how much of each is sealed.
fn sealed(files: &MemoryFiles) -> Vec<(String, usize)> {
    let copies = NAMES.into_iter().filter_map(|name| files.content(name));
    let copies = copies.filter_map(|copy| Superblock::decode(&Bytes::from(copy)).ok());
    let Some(superblock) = copies.max_by_key(|copy| copy.version) else {
        return Vec::new();
    };
    let seal = superblock.seal;
    let names = files.names().filter_map(|name| {
        let number: u64 = name.strip_prefix("log-")?.parse().ok()?;
        let length = files.content(name)?.len();
        let sealed = match number.cmp(&seal.segment) {
            std::cmp::Ordering::Less => length,
            std::cmp::Ordering::Equal => length.min(seal.offset as usize),
            std::cmp::Ordering::Greater => 0,
        };
        (sealed > 0).then(|| (name.to_owned(), sealed))
    });
    names.collect()
}

/// Returns the file and offset at `place` parts per million of all sealed bytes.
fn find(sealed: &[(String, usize)], place: u32) -> Option<(&str, usize)> {
    let all: usize = sealed.iter().map(|(_, length)| *length).sum();
    let mut at = all * place as usize / MILLION as usize;
    for (name, length) in sealed {
        if at < *length {
            return Some((name, at));
        }
        at -= length;
    }
    None
}

fn length_of(sealed: &[(String, usize)], name: &str) -> usize {
    let file = sealed.iter().find(|(other, _)| other == name);
    file.map_or(0, |(_, length)| *length)
}

fn edit(files: &mut MemoryFiles, name: &str, edit: impl FnOnce(&mut Vec<u8>)) {
    if let Some(mut content) = files.content(name) {
        edit(&mut content);
        files.replace(name, content);
    }
}

fn spoil(files: &mut MemoryFiles, name: &str) {
    edit(files, name, |content| {
        if let Some(byte) = content.get_mut(40) {
            *byte ^= 1;
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_found_in_the_file_it_lies_in() {
        let sealed = [("a".to_owned(), 10), ("b".to_owned(), 30)];
        assert_eq!(find(&sealed, 0), Some(("a", 0)));
        assert_eq!(find(&sealed, 249_999), Some(("a", 9)));
        assert_eq!(find(&sealed, 250_000), Some(("b", 0)));
        assert_eq!(find(&sealed, MILLION - 1), Some(("b", 29)));
        assert_eq!(find(&[], 5), None);
    }
}
