//! The pages of a listing, which are all read from the snapshot of the first one.

use crate::{
    client::Client,
    error::{Error, ErrorKind},
    kv::Cursor,
    limits::LISTING_RESTARTS,
    unstable::{answer::Answer, call::ApiRequest},
};

/// One page of a listing.
pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    pub(crate) cursor: Cursor,
    /// The `start` of the following page.
    pub(crate) next: Option<Vec<u8>>,
    pub(crate) snapshot: Option<String>,
}

impl Client {
    /// Reads all pages of `request`, and returns their items with the cursor of the first page, and
    /// whether all pages had that cursor.
    ///
    /// Peers of release 0.1 retain no snapshot, and a load balancer may send each page to another
    /// peer. The pages may then have later cursors.
    pub(crate) async fn listing<T>(
        &self,
        request: &ApiRequest,
        parse: fn(&Answer) -> Result<Page<T>, Error>,
    ) -> Result<(Vec<T>, Cursor, bool), Error> {
        let mut restarts = 0;
        'listing: loop {
            let mut all = parse(&self.page(request, None).await?)?;
            let may_restart = all.snapshot.is_some() && restarts < LISTING_RESTARTS;
            let mut is_exact = true;
            while let Some(start) = all.next.take() {
                let (request, snapshot) = (request.with("start", start), all.snapshot.take());
                let page = parse(&self.page(&request, snapshot.as_deref()).await?)?;
                is_exact &= page.cursor == all.cursor;
                if may_restart && !is_exact {
                    restarts += 1;
                    continue 'listing;
                }
                all.items.extend(page.items);
                (all.next, all.snapshot) = (page.next, page.snapshot);
            }
            return Ok((all.items, all.cursor, is_exact));
        }
    }

    /// Reads a page from `snapshot`, or from the current state if the peer lacks that snapshot.
    pub(crate) async fn page(
        &self,
        request: &ApiRequest,
        snapshot: Option<&str>,
    ) -> Result<Answer, Error> {
        use ErrorKind::{CursorExpired, InvalidInput};
        if let Some(snapshot) = snapshot {
            match self.repeat(&request.with("snapshot", snapshot)).await {
                // A peer of release 0.1 refuses the parameter.
                Err(error) if matches!(error.kind(), CursorExpired | InvalidInput) => {}
                ended => return Ok(ended?.0),
            }
        }
        Ok(self.repeat(request).await?.0)
    }
}
