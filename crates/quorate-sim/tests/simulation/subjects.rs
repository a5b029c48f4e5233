//! Users' state machines in simulations: what they do wrong is found, told and cut down.

mod bank;
mod careless;
mod opaque;
mod refused;
mod unreadable;
