//! The service's data and its rules.

use std::time::Duration;

use quorate::{
    Attempt, KeyRange,
    prelude::*,
    procedure::{Call, Procedure},
};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Booking {
    owner: String,
    is_paid: bool,
}

#[derive(Serialize, Deserialize)]
struct Deadline {
    seat: u16,
}

/// `Cbor` stores the names of the fields, so that a later version can add one.
const BOOKINGS: Named<Map<u16, Cbor<Booking>>> = Named::new("bookings");
/// An index: the owner and the seat of each booking.
const BY_OWNER: Named<Map<(String, u16), ()>> = Named::new("by-owner");
/// The seats whose time to pay has ended.
const DEADLINES: Named<Queue<Cbor<Deadline>>> = Named::new("deadlines");

pub(super) fn offer(group: &Group) {
    group
        .procedures()
        .add(Procedure::new("reserve"), reserve)
        .add(Procedure::new("pay"), pay)
        .add(Procedure::new("mine"), mine)
        .on_job(DEADLINES, expire);
}

fn owner_of(call: &Call) -> String {
    call.caller().unwrap_or("the office").to_owned()
}

fn reserve(tx: &mut Attempt, call: &Call, seat: u16) -> Result<(), TransactError> {
    let bookings = tx.collection(BOOKINGS);
    if tx.view(&bookings)?.get(&seat)?.is_some() {
        return Err(TransactError::abort(format!("seat {seat} is taken")));
    }
    let booking = Booking {
        owner: owner_of(call),
        is_paid: false,
    };
    tx.write(tx.collection(BY_OWNER).insert((owner_of(call), seat), ()))?;
    tx.write(bookings.insert(seat, Cbor(booking)))?;
    let deadlines = tx.collection(DEADLINES);
    tx.defer(deadlines.push_after(Cbor(Deadline { seat }), Duration::from_secs(60)));
    Ok(())
}

fn pay(tx: &mut Attempt, call: &Call, seat: u16) -> Result<(), TransactError> {
    let bookings = tx.collection(BOOKINGS);
    let found = tx.view(&bookings)?.get(&seat)?;
    let Some(mut booking) = found.filter(|booking| booking.owner == owner_of(call)) else {
        return Err(TransactError::abort(format!("seat {seat} is not yours")));
    };
    booking.is_paid = true;
    tx.write(bookings.insert(seat, booking))?;
    Ok(())
}

fn mine(tx: &mut Attempt, call: &Call, (): ()) -> Result<Vec<u16>, TransactError> {
    let own = KeyRange::all()
        .at_least(&(owner_of(call), 0))
        .at_most(&(owner_of(call), u16::MAX));
    let mut seats = Vec::new();
    for row in tx.view(&tx.collection(BY_OWNER))?.range(&own) {
        let ((_, seat), ()) = row?;
        seats.push(seat);
    }
    Ok(seats)
}

fn expire(tx: &mut Attempt, _: &Call, deadline: Cbor<Deadline>) -> Result<(), TransactError> {
    let seat = deadline.seat;
    let bookings = tx.collection(BOOKINGS);
    let found = tx.view(&bookings)?.get(&seat)?;
    if let Some(Cbor(unpaid)) = found.filter(|booking| !booking.is_paid) {
        tx.write(bookings.remove(seat))?;
        tx.write(tx.collection(BY_OWNER).remove((unpaid.owner, seat)))?;
    }
    Ok(())
}
