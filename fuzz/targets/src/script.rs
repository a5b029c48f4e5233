//! The format of the `peer` target's input: a scene and a list of steps.
//!
//! ```text
//! scene:1  step...
//! step     kind:1  length:2  bytes
//! ```
//!
//! | Kind | Step | Bytes |
//! |---|---|---|
//! | 0, 1, 2 | a frame arrives on the control, entries or bulk lane | the frame |
//! | 3 | time passes | nanoseconds, in four bytes |
//! | 4 | a client of the peer writes | the value |
//! | 5 | the link closes, and a new one opens | none |
//! | 6 | the driver reports a measurement or passes a request | see [`crate::driver_input`] |

use bytes::Bytes;

use crate::{Dice, mutate};

pub(crate) const CONTROL: u8 = 0;
pub(crate) const ENTRIES: u8 = 1;
pub(crate) const BULK: u8 = 2;
pub(crate) const TIME: u8 = 3;
pub(crate) const WRITE: u8 = 4;
pub(crate) const DRIVER: u8 = 6;
pub(crate) const KINDS: u8 = 7;

/// One thing that happens.
#[derive(Clone)]
pub(crate) struct Step {
    pub(crate) kind: u8,
    pub(crate) bytes: Bytes,
}

/// Reads what happens; any bytes are a script.
pub(crate) fn read(input: &[u8]) -> (u8, Vec<Step>) {
    let (&scene, mut rest) = input.split_first().unwrap_or((&0, &[]));
    let mut steps = Vec::new();
    while let Some(([kind, low, high], behind)) = rest.split_first_chunk() {
        let length = usize::from(u16::from_le_bytes([*low, *high]));
        let (bytes, behind) = behind.split_at(length.min(behind.len()));
        steps.push(Step {
            kind: kind % KINDS,
            bytes: Bytes::copy_from_slice(bytes),
        });
        rest = behind;
    }
    (scene, steps)
}

/// Writes what happens.
pub(crate) fn write(scene: u8, steps: &[Step]) -> Vec<u8> {
    let mut script = vec![scene];
    for step in steps {
        let length = step.bytes.len().min(u16::MAX.into());
        script.push(step.kind);
        script.extend_from_slice(&(length as u16).to_le_bytes());
        script.extend_from_slice(&step.bytes[..length]);
    }
    script
}

/// Changes a few steps, and leaves the others whole.
pub(crate) fn vary(input: &[u8], other: &[u8], dice: &mut Dice) -> Vec<u8> {
    let ((scene, mut steps), (_, others)) = (read(input), read(other));
    for _ in 0..=dice.below(3) {
        let at = dice.below(steps.len());
        let Some(step) = steps.get(at).cloned() else {
            break;
        };
        match dice.below(8) {
            0 => drop(steps.remove(at)),
            1 => steps.insert(dice.below(steps.len()), step),
            2 => steps.extend(others.get(dice.below(others.len())).cloned()),
            3 => steps.insert(at, driver_step(dice)),
            _ => steps[at].bytes = vary_bytes(&step, &others, dice),
        }
    }
    write(scene, &steps)
}

/// Draws a step of the driver, since the recorded samples contain none.
fn driver_step(dice: &mut Dice) -> Step {
    let length = 1 + dice.below(10);
    let bytes = (0..length).map(|_| dice.below(256) as u8).collect();
    Step {
        kind: DRIVER,
        bytes,
    }
}

/// Changes what a frame says, and seldom for whom it is.
fn vary_bytes(step: &Step, others: &[Step], dice: &mut Dice) -> Bytes {
    let address = match step.kind {
        CONTROL => 34,
        ENTRIES | BULK => 40,
        _ => 0,
    };
    let whole = if dice.below(8) == 0 { 0 } else { address };
    let (address, said) = step.bytes.split_at(whole.min(step.bytes.len()));
    let other = others.get(dice.below(others.len()));
    let other = other.map_or(said, |other| &other.bytes);
    [address, &mutate(said, other, dice)].concat().into()
}
