//! The memory for large requests and responses.
//!
//! A request has one reservation, first for its own body and then for its response. Requests wait
//! in order, and only briefly, so those that hold a part cannot block each other for good.
//! Small bodies need no reservation, so probes, renewals and removals always have room.
//!
//! One token gets three quarters of the budget, so its slow transfers cannot lock out the others.
//! Under high pressure on the peer's memory, no reservation grows once a quarter is in use. Under
//! critical pressure none grows, which holds back the large writes that make forks expensive.
//!
//! While the process has spare memory, a request borrows what the budget lacks. An upload borrows
//! its bytes as they arrive. It takes from the budget only all at once, because uploads that each
//! hold a part would wait for each other. Large uploads can last for minutes, and the process's use
//! already includes their bytes, so their loans do not count against those of other requests.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use axum::{extract::Request, http::StatusCode};
use bytes::Bytes;
use quorate::unstable::{Memory, Pressure};
use quorate_api::text::size;
use quorate_env::unstable::Locked as _;
use quorate_state::unstable::guard::Owner;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};

use crate::base::{
    error::ApiError,
    limits::{BUDGET_POLL, BUDGET_WAIT, JSON_ELEMENT, JSON_OBJECT, LARGE_RESPONSE},
};

/// A number of bytes that reservations draw from.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: usize,
    free: Arc<Semaphore>,
    /// The free bytes of each token that holds some. Callers without a stored token count as one.
    owners: Mutex<BTreeMap<Option<Owner>, Weak<Semaphore>>>,
    /// The bytes beyond `limit`, for each [`Borrower`].
    borrowed: [AtomicUsize; 2],
    memory: Arc<Memory>,
}

/// One request's part of a budget, which returns when the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Reservation {
    budget: Arc<Budget>,
    owner: Option<Owner>,
    held: Arc<Mutex<Option<Held>>>,
}

#[derive(Debug)]
enum Held {
    Permits(Permits),
    Loan(Loan),
}

/// Bytes of the process's spare memory.
#[derive(Debug)]
struct Loan {
    budget: Arc<Budget>,
    borrower: Borrower,
    bytes: usize,
}

#[derive(Clone, Copy, Debug)]
enum Borrower {
    LargeUpload,
    Other,
}

/// The same bytes, of the token's part and of the whole budget.
#[derive(Debug)]
struct Permits {
    own: OwnedSemaphorePermit,
    shared: OwnedSemaphorePermit,
}

/// A body that keeps its reservation until it has been written.
struct Reserved {
    body: Bytes,
    _reservation: Reservation,
}

impl Budget {
    pub(crate) fn new(limit: usize, memory: Arc<Memory>) -> Arc<Self> {
        Arc::new(Self {
            limit,
            free: Arc::new(Semaphore::new(limit)),
            owners: Mutex::default(),
            borrowed: Default::default(),
            memory,
        })
    }

    pub(crate) fn used(&self) -> usize {
        let borrowed: usize = self.borrowed.iter().map(|sum| sum.load(Relaxed)).sum();
        self.limit - self.free.available_permits() + borrowed
    }

    /// Returns a reservation of no bytes.
    pub(crate) fn reservation(self: &Arc<Self>, owner: Option<Owner>) -> Reservation {
        Reservation {
            budget: Arc::clone(self),
            owner,
            held: Arc::default(),
        }
    }

    fn owner_limit(&self) -> usize {
        self.limit / 4 * 3
    }

    /// A body above a token's limit gets all of that, because it would otherwise never be served.
    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.owner_limit())).unwrap_or(u32::MAX)
    }

    fn free_of(&self, owner: Option<Owner>) -> Arc<Semaphore> {
        let mut owners = self.owners.locked();
        owners
            .get(&owner)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                owners.retain(|_, free| free.strong_count() > 0);
                let free = Arc::new(Semaphore::new(self.owner_limit()));
                owners.insert(owner, Arc::downgrade(&free));
                free
            })
    }

    fn is_paused(&self) -> bool {
        match self.memory.pressure() {
            Pressure::Normal => false,
            Pressure::High => self.used() >= self.limit / 4,
            Pressure::Critical | Pressure::Extreme => true,
        }
    }

    fn try_take(&self, owner: Option<Owner>, count: u32) -> Option<Permits> {
        if self.is_paused() {
            return None;
        }
        Some(Permits {
            own: self.free_of(owner).try_acquire_many_owned(count).ok()?,
            shared: Arc::clone(&self.free).try_acquire_many_owned(count).ok()?,
        })
    }

    async fn take(&self, owner: Option<Owner>, count: u32) -> Option<Permits> {
        let own = self.free_of(owner).acquire_many_owned(count).await.ok()?;
        while self.is_paused() {
            sleep(BUDGET_POLL).await;
        }
        let shared = Arc::clone(&self.free)
            .acquire_many_owned(count)
            .await
            .ok()?;
        Some(Permits { own, shared })
    }
}

impl Permits {
    /// Returns the rest to the budget, or everything if there are fewer than `count`.
    fn shrink(mut self, count: u32) -> Option<Self> {
        Some(Self {
            own: self.own.split(count as usize)?,
            shared: self.shared.split(count as usize)?,
        })
    }
}

impl Loan {
    /// Returns false, and changes nothing, if the process cannot spare `bytes`.
    fn resize(&mut self, bytes: usize) -> bool {
        let most = if bytes > self.bytes {
            self.budget.memory.spare()
        } else {
            usize::MAX
        };
        let change = |total: usize| {
            (total - self.bytes)
                .checked_add(bytes)
                .filter(|sum| *sum <= most)
        };
        let is_granted = self.budget.borrowed[self.borrower as usize]
            .try_update(Relaxed, Relaxed, change)
            .is_ok();
        if is_granted {
            self.bytes = bytes;
        }
        is_granted
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl Reservation {
    pub(crate) fn of(request: &Request) -> Self {
        let reservation = request.extensions().get::<Self>();
        reservation.expect("the service adds a reservation").clone()
    }

    /// Changes the reservation to `bytes`. Returns false if that would have to wait.
    pub(crate) fn try_resize(&self, bytes: usize) -> bool {
        let wanted = self.budget.permits(bytes);
        let mut held = self.held.locked();
        let kept = match held.take() {
            Some(Held::Permits(all)) => all.shrink(wanted).map(Held::Permits),
            Some(Held::Loan(mut loan)) => loan.resize(bytes).then_some(Held::Loan(loan)),
            None => None,
        };
        *held = kept
            .or_else(|| self.budget.try_take(self.owner, wanted).map(Held::Permits))
            .or_else(|| self.borrow(bytes, Borrower::Other));
        held.is_some()
    }

    fn borrow(&self, bytes: usize, borrower: Borrower) -> Option<Held> {
        let budget = Arc::clone(&self.budget);
        let mut loan = Loan {
            budget,
            borrower,
            bytes: 0,
        };
        loan.resize(bytes).then_some(Held::Loan(loan))
    }

    /// Raises the reservation to at least `bytes` of spare memory, unless it has as many permits.
    fn try_grow(&self, bytes: usize, borrower: Borrower) -> bool {
        match &mut *self.held.locked() {
            Some(Held::Loan(loan)) => loan.resize(bytes.max(loan.bytes)),
            Some(Held::Permits(permits)) if permits.own.num_permits() >= bytes => true,
            held => self
                .borrow(bytes, borrower)
                .map(|loan| *held = Some(loan))
                .is_some(),
        }
    }

    /// Makes room for a `part` of a body, or without spare memory for the `whole`. Cancel-safe.
    pub(crate) async fn grow_towards(&self, part: usize, whole: usize) -> Result<(), ApiError> {
        // `whole` is twice the body.
        let borrower = if whole > 2 * LARGE_RESPONSE {
            Borrower::LargeUpload
        } else {
            Borrower::Other
        };
        if self.try_grow(part, borrower) {
            return Ok(());
        }
        self.grow_as(whole, borrower).await
    }

    /// Changes the reservation to `bytes`, or fails with 429 after [`BUDGET_WAIT`]. Cancel-safe.
    pub(crate) async fn resize(&self, bytes: usize) -> Result<(), ApiError> {
        if self.try_resize(bytes) {
            return Ok(());
        }
        self.grow(bytes).await
    }

    /// Raises the reservation to at least `bytes`, and keeps what it has while it waits. Fails with
    /// 429 after [`BUDGET_WAIT`]. Cancel-safe.
    pub(crate) async fn grow(&self, bytes: usize) -> Result<(), ApiError> {
        self.grow_as(bytes, Borrower::Other).await
    }

    async fn grow_as(&self, bytes: usize, borrower: Borrower) -> Result<(), ApiError> {
        if self.try_grow(bytes, borrower) {
            return Ok(());
        }
        let has = match &*self.held.locked() {
            Some(Held::Permits(permits)) => permits.own.num_permits(),
            _ => 0,
        };
        let missing = self.budget.permits(bytes).saturating_sub(has as u32);
        if missing == 0 {
            return Ok(());
        }
        let acquired = Box::pin(timeout(BUDGET_WAIT, self.budget.take(self.owner, missing)));
        // Other requests may return their loans first.
        let borrowed = Box::pin(async {
            while !self.try_grow(bytes, borrower) {
                sleep(BUDGET_POLL).await;
            }
        });
        let mut permits = tokio::select! {
            biased;
            acquired = acquired => acquired.ok().flatten().ok_or_else(|| self.refusal())?,
            () = borrowed => return Ok(()),
        };
        let mut held = self.held.locked();
        if let Some(Held::Permits(earlier)) = held.take() {
            permits.own.merge(earlier.own);
            permits.shared.merge(earlier.shared);
        }
        *held = Some(Held::Permits(permits));
        Ok(())
    }

    /// Makes room for parsing `json`, which can take a hundred times its size. Cancel-safe.
    pub(crate) async fn grow_to_parse(&self, json: &[u8]) -> Result<(), ApiError> {
        let needed = parsed_size(json);
        let most = self
            .budget
            .memory
            .limit()
            .map_or(u64::MAX, |limit| limit / 3);
        if needed as u64 > most {
            let message = format!(
                "the JSON has so many elements that parsing it takes about {}, and this peer's \
                 memory allows {}",
                size(needed as u64),
                size(most)
            );
            let hint = "send fewer elements at once, or store the document as a string";
            return Err(ApiError::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "too_large",
                message,
                hint,
            ));
        }
        if needed <= LARGE_RESPONSE {
            return Ok(());
        }
        self.grow(needed).await?;
        // No share covers so much, so the process itself must have the room.
        let memory = &self.budget.memory;
        if needed > self.budget.owner_limit()
            && let Some((used, limit)) = memory.used().zip(memory.limit())
            && used + needed as u64 > limit / 8 * 7
        {
            return Err(ApiError::busy(
                "this peer's memory is too short to parse so much JSON",
            ));
        }
        Ok(())
    }

    /// Keeps the reservation for as long as the result exists.
    pub(crate) fn attach(self, body: Bytes) -> Bytes {
        Bytes::from_owner(Reserved {
            body,
            _reservation: self,
        })
    }

    pub(crate) fn refusal(&self) -> ApiError {
        if self.budget.is_paused() {
            return ApiError::busy("this peer's memory is too short for more large bodies");
        }
        let [limit, own] =
            [self.budget.limit, self.budget.owner_limit()].map(|bytes| size(bytes as u64));
        ApiError::busy(format_args!(
            "this peer has no spare memory, and is at its limit for large requests and responses: \
             {limit}, and {own} per token"
        ))
    }
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

/// Estimates the memory of JSON text together with its parsed forms.
fn parsed_size(json: &[u8]) -> usize {
    let (mut size, mut is_string) = (2 * json.len(), false);
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_string = !is_string,
            b'\\' => _ = bytes.next(),
            _ if is_string => {}
            b'{' => size += JSON_OBJECT,
            b'[' => size += 2 * JSON_ELEMENT,
            b',' | b':' => size += JSON_ELEMENT,
            _ => {}
        }
    }
    size
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn json_counts_by_its_elements_and_not_by_the_text_of_its_strings() {
        let budget = Budget::new(16 << 20, Arc::default());
        let (reservation, objects) = (budget.reservation(None), r#"{"a":0},"#.repeat(1_000));
        reservation.resize(100).await.unwrap();
        reservation
            .grow_to_parse(format!("{objects:?}").as_bytes())
            .await
            .unwrap();
        assert_eq!(budget.used(), 100);
        reservation.grow_to_parse(objects.as_bytes()).await.unwrap();
        assert_eq!(budget.used(), 1_000 * (16 + JSON_OBJECT + 2 * JSON_ELEMENT));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_returned_bytes_and_is_then_refused() {
        let budget = Budget::new(128, Arc::default());
        let [first, second, third] = [(); 3].map(|()| budget.reservation(None));
        assert!(first.try_resize(1_000));
        let (waited, ()) = tokio::join!(second.resize(60), async {
            sleep(BUDGET_WAIT / 2).await;
            assert!(first.try_resize(30));
        });
        waited.unwrap();
        assert_eq!(third.resize(20).await.unwrap_err().status(), 429);
        assert!(budget.reservation(Some([1; 16])).try_resize(38));
        assert!(!budget.reservation(Some([1; 16])).try_resize(39));

        let body = second.attach(Bytes::from_static(b"body"));
        drop(first);
        assert_eq!(budget.used(), 60);
        drop(body);
        assert_eq!(budget.used(), 0);
    }
}
