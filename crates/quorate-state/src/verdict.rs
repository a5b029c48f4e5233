//! Converts the result of verifying a snapshot chunk into a [`Verdict`] for the sync session.

use quorate_core::{Part, Verdict, unstable::Comparison};

use crate::{
    limits,
    tree::assembly::{Accepted, Rejected},
};

/// The verdict on a valid chunk that is not the requested part.
pub(crate) const ANOTHER_PART: Verdict = Verdict::Wrong {
    reason: "the chunk is not the part that was asked for",
};

/// Returns the verdict on a chunk that was sent in reply to a request for `part`.
pub(crate) fn of(offered: Result<Accepted, Rejected>, part: Part) -> Verdict {
    match offered {
        // New verified content is kept even if it was not requested, and the session must be told.
        // Otherwise it would request that content for ever, and always get `Known`.
        Ok(accepted) if !accepted.new && !answers(&accepted, part) => ANOTHER_PART,
        // A duplicate part of an incomplete leaf still gives the offset at which to resume.
        Ok(accepted) if !accepted.new && accepted.unfinished.is_none() => Verdict::Known,
        Ok(accepted) => kept(accepted),
        Err(rejected) => Verdict::Wrong {
            reason: rejected.reason(),
        },
    }
}

/// Returns the verdict on an outline, or on the answer to a query.
pub(crate) fn of_comparison(compared: Result<Comparison, Rejected>) -> Verdict {
    match compared {
        Ok(comparison) => comparison.into_verdict(),
        Err(rejected) => Verdict::Wrong {
            reason: rejected.reason(),
        },
    }
}

/// Returns true if a chunk covers the start of the requested part.
fn answers(accepted: &Accepted, part: Part) -> bool {
    match part {
        Part::Items { start, .. } => {
            accepted.ranks.contains(&start)
                || accepted.unfinished.is_some_and(|(leaf, _)| leaf <= start)
        }
        Part::Outline { .. } | Part::Piece { .. } => true,
    }
}

fn kept(accepted: Accepted) -> Verdict {
    let count = |len: u64| len.div_ceil(limits::PIECE as u64);
    Verdict::Kept {
        items: (accepted.ranks.start, accepted.ranks.end),
        unfinished: accepted.unfinished,
        pieces: accepted
            .wanted
            .into_iter()
            .map(|(rank, len)| (rank, count(len)))
            .collect(),
        bytes: accepted.bytes,
    }
}
