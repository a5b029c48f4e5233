//! Users' state machines in the simulator: their bugs are found, reported and shrunk.

mod bank;
mod nondeterminism;
mod opaque;
mod refused;
mod unreadable;
mod upgrade;
