//! What is imported.

use crate::Error;
use crate::file::{DiskFile, Traces};
use parking_lot::Mutex;
use quoin_load_shell::{Bulk, Export};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// The unit of work. A chunk is read whole if it has any data.
pub(crate) const CHUNK_BYTES: u64 = 2 << 20;

/// A device, a raw file or an NBD export. Behind its end, it reads as zeroes.
#[derive(Debug)]
pub struct Source {
    access: Access,
    size_bytes: u64,
    pub(crate) is_final: bool,
    /// From the beginning of a final pass.
    traces: Option<Traces>,
}

#[derive(Debug)]
enum Access {
    File(DiskFile),
    /// There is only one connection, because `qemu-nbd` lets a second one wait for ever.
    Server(Mutex<Bulk>),
}

impl Source {
    /// Opens a path, or an address that begins with `nbd`. A server may take as long as `patience` to answer.
    ///
    /// # Errors
    /// It cannot be read or is no raw disk, or it is in use although the pass is final.
    pub fn open(name: &Path, is_final: bool, patience: Duration) -> Result<Self, Error> {
        let uri = name.to_str().filter(|text| text.starts_with("nbd") && text.contains("://"));
        let (size_bytes, traces, access) = match uri {
            Some(uri) => {
                let server = Export::from_uri(uri, patience).and_then(|export| export.open_bulk());
                let server = server.map_err(Error::Server)?;
                (server.opened().size_bytes, None, Access::Server(Mutex::new(server)))
            }
            None => {
                let file = DiskFile::open(name, is_final)?;
                (file.size_bytes, is_final.then(|| file.traces()).transpose()?, Access::File(file))
            }
        };
        if size_bytes == 0 { Err(Error::Empty) } else { Ok(Self { access, size_bytes, is_final, traces }) }
    }

    /// Its size when it was opened.
    pub const fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Fills an aligned buffer of whole blocks.
    pub(crate) fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Error> {
        let present = buffer.len().min(self.size_bytes.saturating_sub(offset) as usize);
        match &self.access {
            Access::File(file) => file.read(offset, buffer)?,
            Access::Server(server) => {
                server.lock().read(offset, &mut buffer[..present]).map_err(Error::Server)?;
            }
        }
        buffer[present..].fill(0);
        Ok(())
    }

    /// Ranges that touch every chunk of `range` in which there may be something else than zeroes.
    pub(crate) fn data_in(&self, range: Range<u64>) -> Result<Vec<Range<u64>>, Error> {
        let range = range.start..range.end.min(self.size_bytes);
        match &self.access {
            _ if range.is_empty() => Ok(Vec::new()),
            Access::File(file) => Ok(file.data_in(range, CHUNK_BYTES)?),
            Access::Server(server) => server.lock().data_in(range).map_err(Error::Server),
        }
    }

    /// Checks that the kernel has seen no write since a final pass opened it.
    pub(crate) fn check_unchanged(&self) -> Result<(), Error> {
        match (&self.access, &self.traces) {
            (Access::File(file), Some(before)) if file.traces()? != *before => Err(Error::Changed),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Format;
    use memmap2::MmapMut;
    use std::fs::{self, File};
    use std::os::unix::fs::FileExt;
    use std::time::SystemTime;

    fn open(path: &Path, is_final: bool) -> Result<Source, Error> {
        Source::open(path, is_final, Duration::MAX)
    }

    #[test]
    fn a_file_of_any_length_is_followed_by_zeroes_and_its_holes_are_skipped() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        File::create(&path).unwrap().write_all_at(b"end", 5 * CHUNK_BYTES + 5000).unwrap();
        for is_final in [false, true] {
            let source = open(&path, is_final).unwrap();
            let data = source.data_in(0..9 * CHUNK_BYTES).unwrap();
            assert_eq!(Vec::from_iter(data.iter().map(|range| range.start / CHUNK_BYTES)), [5]);
            let mut buffer = MmapMut::map_anon(3 * 4096).unwrap();
            buffer.fill(7);
            source.read(5 * CHUNK_BYTES, &mut buffer).unwrap();
            assert!(buffer[..] == [&[0; 5000][..], b"end", &[0; 3 * 4096 - 5003]].concat());
        }
    }

    #[test]
    fn a_final_pass_refuses_a_writer_and_notices_a_write_or_another_file() {
        let directory = tempfile::tempdir().unwrap();
        let [path, other] = ["disk", "other"].map(|name| directory.path().join(name));
        let write_long_ago = |path: &Path| {
            fs::write(path, "old").unwrap();
            File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        };
        write_long_ago(&path);
        let writer = File::options().write(true).open(&path).unwrap();
        assert!(matches!(open(&path, true), Err(Error::InUse)) && open(&path, false).is_ok());
        drop(writer);

        let source = open(&path, true).unwrap();
        source.check_unchanged().unwrap();
        fs::write(&path, "new").unwrap();
        assert!(matches!(source.check_unchanged(), Err(Error::Changed)));

        write_long_ago(&path);
        write_long_ago(&other);
        let source = open(&path, true).unwrap();
        fs::rename(&other, &path).unwrap();
        assert!(matches!(source.check_unchanged(), Err(Error::Changed)));
    }

    #[test]
    fn only_raw_disks_are_taken() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("disk");
        let refusal = |content: &[u8]| fs::write(&path, content).map(|()| open(&path, false).err()).unwrap();
        assert!(matches!(refusal(b"QFI\xfb\0\0\0\x03"), Some(Error::NotRaw(Format::Image("qcow2")))));
        assert!(matches!(refusal(b"\xfd7zXZ\0\0"), Some(Error::NotRaw(Format::Packed("xz")))));
        assert!(matches!(refusal(b""), Some(Error::Empty)));
        assert!(refusal(b"QFI").is_none());
        assert!(matches!(open(directory.path(), false), Err(Error::NoDisk)));
        assert!(matches!(open(Path::new("nbds://host/db"), false), Err(Error::Server(_))));
    }
}
