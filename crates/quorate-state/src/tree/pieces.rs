//! Collects the pieces of a large value or an oversize leaf as they arrive.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    digest::{HASH_LEN, Hash},
    value::{piece_count, piece_len},
};
use crate::limits;

/// The pieces of one value or leaf that have been received so far.
#[derive(Clone, Debug)]
pub(super) struct Pieces {
    len: u64,
    kept: Vec<Option<Bytes>>,
    pub(super) missing: usize,
}

impl Pieces {
    /// `len` must be verified, because it determines the size of the allocation.
    pub(super) fn new(len: u64) -> Self {
        let count = piece_count(len) as usize;
        Self {
            len,
            kept: vec![None; count],
            missing: count,
        }
    }

    /// Stores a piece, and returns true if it is new.
    pub(super) fn keep(&mut self, number: u64, piece: Bytes) -> bool {
        debug_assert_eq!(piece.len() as u64, piece_len(self.len, number));
        match self.kept.get_mut(number as usize) {
            Some(place @ None) => {
                *place = Some(piece);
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

    /// Returns the pieces before the first missing one, concatenated.
    pub(super) fn concat_leading(self) -> Vec<u8> {
        let pieces: Vec<Bytes> = self.kept.into_iter().map_while(|piece| piece).collect();
        pieces.concat()
    }

    /// Returns the pieces as a leaf holds them. A missing piece is empty.
    pub(super) fn into_shared(self) -> Arc<[Bytes]> {
        let pieces = self.kept.into_iter();
        pieces.map(Option::unwrap_or_default).collect()
    }
}

// A slot is no larger than the piece's hash in the leaf, so the list allocates no more than the
// bytes that were received.
const _: () = assert!(size_of::<Option<Bytes>>() <= HASH_LEN);
const _: () = assert!(size_of::<Hash>() == HASH_LEN);
