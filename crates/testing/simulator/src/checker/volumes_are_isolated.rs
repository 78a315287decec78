//! Data that was written to one volume never shows up in another. No two writes of a run have the same value, so a value
//! names its volume.

use quoin_types::VolumeId;

/// The volume of each value that was handed out. Values begin at 1, because 0 stands for zeroes.
#[derive(Default)]
pub(crate) struct Values(Vec<VolumeId>);

impl Values {
    /// A value for the next write to a volume.
    pub(crate) fn new_value(&mut self, volume: VolumeId) -> u64 {
        self.0.push(volume);
        self.0.len() as u64
    }

    /// Checks a value that was found in a volume. The history's checker reports values that nobody wrote.
    pub(super) fn found_in(&self, volume: VolumeId, value: u64) -> Result<(), String> {
        match value.checked_sub(1).and_then(|index| self.0.get(index as usize)) {
            Some(owner) if *owner != volume => {
                Err(format!("{value} was written to volume {owner}, but shows up in volume {volume}"))
            }
            _ => Ok(()),
        }
    }
}
