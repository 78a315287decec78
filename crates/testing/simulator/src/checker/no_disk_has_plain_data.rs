//! K1: no storage node is sent plain data of an encrypted volume, and no file on its disk has any. K4: a volume keeps
//! its data key for life, whatever happens to the managers.
//!
//! The other checks are about what clients wrote, so they get their blocks decrypted here.

use crate::world::{World, unwrap_key};
use quoin_cipher::Cipher;
use quoin_cluster::Volume;
use quoin_disk::{Dir, OpenMode};
use quoin_types::block::is_zeros;
use quoin_types::{SegmentId, VolumeId, WrappedKey, mark};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;

/// Clients fill at least 512 bytes with a value. So wherever they are, they cover a whole window of this size.
const WINDOW_BYTES: usize = 256;
const READ_BYTES: u64 = 1 << 20;
const PAGE_BYTES: usize = 4096;

/// The data keys of all volumes that there have been.
#[derive(Default)]
pub(super) struct Keys(BTreeMap<VolumeId, Known>);

struct Known {
    wrapped: Option<WrappedKey>,
    cipher: Option<Cipher>,
    segment_bytes: u64,
}

impl Keys {
    pub(super) fn volume_is(&mut self, volume: &Volume) -> Result<(), String> {
        let (wrapped, segment_bytes) = (&volume.settings.wrapped_key, volume.segment_bytes);
        let cipher = || wrapped.as_ref().map(|key| unwrap_key(key).cipher());
        let new = || Known { wrapped: wrapped.clone(), cipher: cipher(), segment_bytes };
        let known = self.0.entry(volume.id).or_insert_with(new);
        if known.wrapped == *wrapped {
            return Ok(());
        }
        mark!("encryption.rewrapped");
        if cipher().as_ref().map(Cipher::id) != known.cipher.as_ref().map(Cipher::id) {
            return Err(format!(
                "the key of volume {} was {:?}, and is {wrapped:?}",
                volume.id, known.wrapped
            ));
        }
        known.wrapped.clone_from(wrapped);
        Ok(())
    }

    fn cipher(&self, volume: VolumeId) -> Option<&Cipher> {
        self.0.get(&volume)?.cipher.as_ref()
    }

    /// The plain data of stored blocks that begin at this byte of a volume.
    pub(super) fn plain<'a>(&self, volume: VolumeId, offset: u64, stored: &'a [u8]) -> Cow<'a, [u8]> {
        let Some(cipher) = self.cipher(volume) else { return stored.into() };
        let mut plain = vec![0; stored.len()];
        cipher.decrypt(offset, stored, &mut plain);
        plain.into()
    }

    /// Checks the blocks of a write at this offset in a segment, and returns their plain data.
    pub(super) fn sent<'a>(
        &self,
        to: SegmentId,
        offset: u64,
        data: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, String> {
        let Some(known) = self.0.get(&to.volume).filter(|known| known.cipher.is_some()) else {
            return Ok(data.into());
        };
        match values_in(data).next() {
            Some(value) => {
                Err(format!("volume {} is encrypted, but {value} is sent as plain data", to.volume))
            }
            None => Ok(self.plain(to.volume, u64::from(to.index) * known.segment_bytes + offset, data)),
        }
    }
}

/// The values of which these bytes have plain copies. The disk format aligns everything to 8 bytes.
fn values_in(bytes: &[u8]) -> impl Iterator<Item = u64> {
    let repeats = |window: &&[u8]| !is_zeros(window) && window[8..] == window[..WINDOW_BYTES - 8];
    let words =
        bytes.chunks_exact(WINDOW_BYTES).filter(repeats).filter_map(|window| window.first_chunk::<8>());
    words.map(|word| u64::from_le_bytes(*word))
}

/// Searches every file of every disk, including journals and freed space.
pub(super) fn check(world: &World) -> Result<(), String> {
    for process in &world.nodes {
        let found = values_on(process.disk.files()).map_err(|error| format!("{}: {error}", process.name))?;
        for (value, file) in found {
            match world.observer.values.owner(value) {
                Some(volume) if world.observer.keys.cipher(volume).is_some() => {
                    let node = &process.name;
                    return Err(format!(
                        "volume {volume} is encrypted, but {file} on {node} has {value} as plain data"
                    ));
                }
                // This shows that the search can find anything.
                Some(_) => mark!("encryption.plain_volume_is_found"),
                None => {}
            }
        }
    }
    Ok(())
}

/// Each value with a file that has it.
fn values_on(dir: &dyn Dir) -> io::Result<BTreeMap<u64, String>> {
    let (mut found, mut buffer) = (BTreeMap::new(), vec![0; READ_BYTES as usize]);
    for name in dir.list()? {
        let file = dir.open(&name, OpenMode::Existing)?;
        let length = file.len()?;
        for offset in (0..length).step_by(READ_BYTES as usize) {
            let bytes = &mut buffer[..READ_BYTES.min(length - offset) as usize];
            if file.read_at(bytes, offset).is_err() {
                // A bad sector stays in freed space, and nobody can read what it had.
                mark!("encryption.search_meets_bad_sector");
                for (at, page) in (offset..).step_by(PAGE_BYTES).zip(bytes.chunks_mut(PAGE_BYTES)) {
                    file.read_at(page, at).unwrap_or_else(|_| page.fill(0));
                }
            }
            if !is_zeros(bytes) {
                values_in(bytes).for_each(|value| _ = found.entry(value).or_insert_with(|| name.clone()));
            }
        }
    }
    Ok(found)
}
