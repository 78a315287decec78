//! Assertions that stay on in a release, where a write is acknowledged or something is given up for good.
//!
//! They check only what Quoin's own code controls, and never run in a replay or in `apply`. They do not panic, because one bad
//! record would then end every process that meets it. The caller stops only the attachment, copy or job concerned.

use std::fmt;

/// The mark of every broken invariant. The simulator fails on it.
pub const BROKEN: &str = "broken invariant";

/// A bug in Quoin, with the sentence that should have been true.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Broken(pub &'static str);

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an internal check has failed ({}); please report this bug", self.0)
    }
}

/// Checks an invariant.
///
/// # Errors
/// It does not hold.
#[inline]
pub fn ensure(holds: bool, invariant: &'static str) -> Result<(), Broken> {
    if holds {
        return Ok(());
    }
    crate::mark::pass(BROKEN);
    Err(Broken(invariant))
}
