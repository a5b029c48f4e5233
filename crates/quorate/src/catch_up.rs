//! Types that describe the catch-up of a lagging peer.

pub use quorate_core::membership::Outrun;
