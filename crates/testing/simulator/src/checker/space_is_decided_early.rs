//! W5: lack of space is decided before a write gets its seq, so a write that fails for it has changed nothing. Requests
//! fail for lack of space only when space is lacking, and never when they overwrite allocated extents.

use super::Observer;

/// What is known about a request that failed for lack of space.
pub(crate) struct Refused<'a> {
    /// Whether such a request may take space.
    pub(crate) may_take_space: bool,
    /// Whether clients want more space in this run than there is.
    pub(crate) may_lack: bool,
    /// Whether it was a write to extents that were allocated.
    pub(crate) is_in_place: bool,
    /// The registers and values that it would have written, if it was a single write.
    pub(crate) values: &'a [(u64, u64)],
    pub(crate) observer: &'a Observer,
}

/// Checks such a failure.
pub(crate) fn refused(request: &Refused<'_>) -> Result<(), String> {
    if !request.may_take_space {
        return Err("lack of space fails a request that takes none".into());
    }
    if !request.may_lack {
        return Err("lack of space fails a request, but the disks have enough".into());
    }
    if request.is_in_place {
        return Err("lack of space fails a write to allocated extents".into());
    }
    let whole = request.values.iter().filter(|(register, value)| *value != 0 && *register < 1 << 32);
    for (_, value) in whole {
        if request.observer.was_sent(*value) {
            return Err(format!("lack of space fails the write of {value}, which had its seq and was sent"));
        }
    }
    Ok(())
}
