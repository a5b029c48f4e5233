//! Machine version 1: maps, with insert, remove and compare-and-exchange.
//!
//! Released peers apply the same commands, so the bytes in the tree and in each outcome must never
//! change. The command types here are frozen copies, which cannot decode any later operation.

use bytes::Bytes;
use serde::Deserialize;

use super::{
    Collection, Kind, MapOutcome, OpOutcome, Raw, Refusal,
    command::{bounded, decode},
    execute::Outcomes,
};
use crate::{limits, machine::ApplyContext, tree::Value};

#[derive(Deserialize)]
enum Command<'a> {
    #[serde(borrow)]
    One(Op<'a>),
    All(#[serde(deserialize_with = "bounded")] Vec<Op<'a>>),
}

#[derive(Deserialize)]
enum Op<'a> {
    Map { name: &'a str, op: MapOp<'a> },
}

#[derive(Deserialize)]
enum MapOp<'a> {
    Insert {
        #[serde(borrow)]
        key: Raw<'a>,
        value: Raw<'a>,
    },
    Remove {
        key: Raw<'a>,
    },
    CompareExchange {
        key: Raw<'a>,
        expect: Option<Raw<'a>>,
        value: Option<Raw<'a>>,
    },
}

pub(super) fn apply(cx: &mut ApplyContext<'_>, command: &[u8]) -> Result<Bytes, Refusal> {
    match decode(command)? {
        Command::One(op) => {
            let mut out = Outcomes::one(cx);
            apply_op(cx, &op, &mut out)?;
            Ok(out.finish())
        }
        Command::All(ops) if ops.len() > limits::TRANSACTION => Err(Refusal::TooMany),
        Command::All(ops) => cx.transaction(|cx| {
            let mut out = Outcomes::all(cx, ops.len(), false);
            for (at, op) in (0..).zip(&ops) {
                apply_op(cx, op, &mut out)?;
                out.check_exchanged(at)?;
            }
            Ok(out.finish())
        }),
    }
}

fn apply_op(cx: &mut ApplyContext<'_>, op: &Op<'_>, out: &mut Outcomes) -> Result<(), Refusal> {
    let Op::Map { name, op } = op;
    let map = Collection::new(Kind::Map, name)?;
    let previous = match *op {
        MapOp::Insert { key, value } => {
            let mut pushed = Ok(());
            cx.replace_own(&map.own(key.0), value.0, |old| {
                pushed = out.push_previous(old)
            })?;
            return pushed;
        }
        MapOp::Remove { key } => cx.remove_own(&map.own(key.0)),
        MapOp::CompareExchange { key, expect, value } => {
            let own = map.own(key.0);
            if out.push_if_unexpected(cx.get_own(&own), expect)? {
                return Ok(());
            }
            match value {
                Some(value) => cx.put_own(&own, value.0)?,
                None => drop(cx.remove_own(&own)),
            }
            return out.push_swapped(value);
        }
    };
    let previous = previous.map(Value::into_bytes);
    out.push(&OpOutcome::Map(MapOutcome::Previous(
        previous.as_deref().map(Raw),
    )))
}
