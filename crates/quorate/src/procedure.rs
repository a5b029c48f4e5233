//! Procedures, timers and schedules: the application's own rules, as transactions.
//!
//! A procedure runs on the peer that receives the call, and only its reads, its writes and its
//! result enter the log. It therefore need not be deterministic, and other peers need not have it.
//!
//! ```no_run
//! use quorate::{prelude::*, procedure::Procedure};
//!
//! const SEATS: Named<Map<u32, String>> = Named::new("seats");
//! const RESERVE: Procedure<u32, ()> = Procedure::new("reserve");
//!
//! # async fn serve(group: Group) -> Result<(), quorate::Error> {
//! group.procedures().add(RESERVE, |tx, call, seat| {
//!     let seats = tx.collection(SEATS);
//!     if tx.view(&seats)?.get(&seat)?.is_some() {
//!         return Err(TransactError::abort("the seat is taken"));
//!     }
//!     tx.write(seats.insert(seat, call.caller().unwrap_or("the office").to_owned()))?;
//!     Ok(())
//! });
//! group.procedures().call(RESERVE, 17).await?;
//! # Ok(())
//! # }
//! ```

pub use crate::api::procedure::{Call, Procedure, Procedures, error::CallError, timers::Timer};
