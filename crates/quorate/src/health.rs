//! Types that describe the leader's judgement of a member's health.

pub use quorate_core::membership::StuckReason;
