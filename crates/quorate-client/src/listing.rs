//! The pages of a listing, which are all read from the snapshot of the first one.

use tokio::time::Instant;

use crate::{
    client::Client,
    error::{Error, ErrorKind},
    kv::Cursor,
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
    /// Reads all pages of `request`, and returns their items with the cursor of their state.
    ///
    /// Peers of release 0.1 retain no snapshot, so their pages may have later cursors.
    pub(crate) async fn listing<T>(
        &self,
        request: &ApiRequest,
        parse: fn(&Answer) -> Result<Page<T>, Error>,
    ) -> Result<(Vec<T>, Cursor), Error> {
        let mut deadline = None;
        'listing: loop {
            let mut all = parse(&self.page(request, None).await?)?;
            let is_exact = all.snapshot.is_some();
            while let Some(start) = all.next.take() {
                let (request, snapshot) = (request.with("start", start), all.snapshot.take());
                let page = parse(&self.page(&request, snapshot.as_deref()).await?)?;
                if is_exact && page.cursor != all.cursor {
                    let now = Instant::now();
                    if now < *deadline.get_or_insert(now + self.shared.timeout) {
                        continue 'listing;
                    }
                    return Err(Error::new(
                        ErrorKind::Unavailable,
                        "the listing kept losing its snapshot; a load balancer must send all \
                         requests of a connection to one peer",
                    ));
                }
                all.items.extend(page.items);
                (all.next, all.snapshot) = (page.next, page.snapshot);
            }
            return Ok((all.items, all.cursor));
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
