//! Checks of the invariants of private state, which the simulator runs after every step.
//!
//! The simulator's own checkers see only effects and views, so they find a wrong field only once it
//! has done harm. No driver calls these checks, so they cost a real peer nothing.

/// An invariant that does not hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BrokenInvariant {
    /// The name under which the simulator reports the part that owns the state.
    pub part: &'static str,
    /// The statement that is false.
    pub statement: &'static str,
}

/// The result of one part's check. The error is the statement that is false.
pub(crate) type Checked = Result<(), &'static str>;

#[inline]
pub(crate) fn ensure(holds: bool, statement: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(statement) }
}

/// Attributes the result of a check to `part`.
#[inline]
pub(crate) fn in_part(part: &'static str, checked: Checked) -> Result<(), BrokenInvariant> {
    checked.map_err(|statement| BrokenInvariant { part, statement })
}
