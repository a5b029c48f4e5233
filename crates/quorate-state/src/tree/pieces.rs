//! The pieces of a large value or an oversize leaf, as they come.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    digest::{HASH_LEN, Hash},
    value::{piece_count, piece_len},
};
use crate::limits;

/// The pieces of something that has several.
#[derive(Clone, Debug)]
pub(super) struct Pieces {
    len: u64,
    kept: Vec<Option<Bytes>>,
    pub(super) missing: usize,
}

impl Pieces {
    /// `len` must be proven: it decides how much is allocated.
    pub(super) fn new(len: u64) -> Self {
        let count = piece_count(len) as usize;
        Self {
            len,
            kept: vec![None; count],
            missing: count,
        }
    }

    /// Keeps a copy of the piece, so that it does not hold the frame it came in.
    ///
    /// Tells whether it is new.
    pub(super) fn keep(&mut self, number: u64, piece: &[u8]) -> bool {
        debug_assert_eq!(piece.len() as u64, piece_len(self.len, number));
        match self.kept.get_mut(number as usize) {
            Some(place @ None) => {
                *place = Some(Bytes::copy_from_slice(piece));
                self.missing -= 1;
                true
            }
            _ => false,
        }
    }

    pub(super) fn get(&self, number: u64) -> Option<&Bytes> {
        self.kept.get(usize::try_from(number).ok()?)?.as_ref()
    }

    pub(super) fn missing(&self) -> impl Iterator<Item = u64> {
        let absent = self.kept.iter().enumerate().filter(|(_, p)| p.is_none());
        absent.map(|(number, _)| number as u64)
    }

    pub(super) fn first_missing(&self) -> Option<u64> {
        self.missing()
            .next()
            .map(|number| number * limits::PIECE as u64)
    }

    pub(super) fn concat(self) -> Vec<u8> {
        let pieces: Vec<Bytes> = self.kept.into_iter().flatten().collect();
        pieces.concat()
    }

    pub(super) fn into_shared(self) -> Arc<[Bytes]> {
        self.kept.into_iter().flatten().collect()
    }
}

// What a large value's hashes cost in its leaf pays for the list of its pieces here.
const _: () = assert!(size_of::<Option<Bytes>>() <= HASH_LEN);
const _: () = assert!(size_of::<Hash>() == HASH_LEN);
