//! The operation `list`: one page of a collection's items.

use data_encoding::BASE64URL_NOPAD;
use quorate::CollectionKind as Kind;
use quorate_api::{text::line, wire::CollectionPage};
use quorate_state::View;

use super::{arguments::Input, items};
use crate::base::{error::ApiError, limits::PAGE_BYTES};

/// Returns a page; O(log n) per item, which for a priority queue includes the earlier pages.
pub(super) fn page(state: View<'_>, input: &Input) -> Result<CollectionPage, ApiError> {
    let invalid = || ApiError::malformed("invalid start", "pass the `next` of the previous page");
    let start = input
        .start
        .as_ref()
        .map(|it| BASE64URL_NOPAD.decode(it.as_bytes()));
    let start = start.transpose().map_err(|_| invalid())?;
    let all = items::scan(state, input, start.as_deref()).ok_or_else(invalid)?;
    let first = start.as_deref().and_then(|it| it.try_into().ok());
    let (mut items, mut bytes) = (Vec::new(), 0);
    for item in all {
        let rank = first
            .map_or(0, u64::from_be_bytes)
            .saturating_add(items.len() as u64);
        let next = match (input.kind, &item.key) {
            (Kind::Map | Kind::Set, Some(key)) => key.to_vec(),
            _ => item.plain.id.unwrap_or(rank).to_be_bytes().to_vec(),
        };
        let item = item.show(&input.codec);
        bytes += line(&item).len();
        // An empty `start` means the first page, so the empty key joins the page before it.
        if !items.is_empty()
            && !next.is_empty()
            && (items.len() >= input.limit || bytes > PAGE_BYTES)
        {
            let next = Some(BASE64URL_NOPAD.encode(&next));
            return Ok(CollectionPage {
                items,
                next,
                snapshot: None,
            });
        }
        items.push(item);
    }
    Ok(CollectionPage {
        items,
        next: None,
        snapshot: None,
    })
}
