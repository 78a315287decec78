//! A block device or a regular file as the source. It is only ever opened for reading.

use crate::{Error, Format};
use memmap2::MmapMut;
use quoin_os::writers::has_writer;
use quoin_types::BLOCK_BYTES;
use rustix::fs::{Mode, OFlags, SeekFrom, major, minor, open, seek};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(crate) struct DiskFile {
    file: File,
    path: PathBuf,
    is_device: bool,
    pub(crate) size_bytes: u64,
}

/// What the kernel has recorded about changes to a source. Writes from other machines may leave no trace here.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Traces {
    File {
        inode: u64,
        size_bytes: u64,
        modified: (i64, i64),
    },
    /// The counts of written and of discarded sectors.
    Device {
        size_bytes: u64,
        sectors: [Option<String>; 2],
    },
}

impl DiskFile {
    pub(crate) fn open(path: &Path, is_final: bool) -> Result<Self, Error> {
        // Opening a pipe would wait for its writer.
        let kind = fs::metadata(path)?.file_type();
        let is_device = kind.is_block_device();
        if !is_device && !kind.is_file() {
            return Err(Error::NoDisk);
        }
        let mut flags = OFlags::RDONLY | OFlags::CLOEXEC;
        // A filesystem's writes go past the page cache of its device, which would then return old data.
        flags.set(OFlags::DIRECT, is_device || is_final);
        flags.set(OFlags::EXCL, is_device && is_final);
        let opened = match open(path, flags, Mode::empty()) {
            Err(Errno::BUSY) => return Err(Error::InUse),
            // Not every filesystem has direct reads. The cache of a file is never stale on the writer's machine.
            Err(Errno::INVAL) if !is_device => open(path, flags - OFlags::DIRECT, Mode::empty()),
            opened => opened,
        };
        let file = File::from(opened.map_err(io::Error::from)?);
        let source = Self { size_bytes: size_bytes(&file)?, file, path: path.to_owned(), is_device };
        let mut beginning = MmapMut::map_anon(BLOCK_BYTES as usize)?;
        source.read(0, &mut beginning)?;
        Format::of(&beginning).map_or(Ok(source), |format| Err(Error::NotRaw(format)))
    }

    /// Fills an aligned buffer of whole blocks, as far as the source reaches.
    pub(crate) fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let wanted = buffer.len().min(self.size_bytes.saturating_sub(offset) as usize);
        let mut done = 0;
        while done < wanted {
            let at = offset + done as u64;
            done += match self.file.read_at(&mut buffer[done..], at) {
                Ok(0) => Err(io::Error::other("it has become shorter")),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(0),
                Err(error) => Err(io::Error::new(error.kind(), format!("{error}, reading from byte {at}"))),
                read => read,
            }?;
        }
        Ok(())
    }

    /// The first byte from `offset` on that is not in a hole.
    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        if self.is_device {
            return Ok(Some(offset));
        }
        match seek(&self.file, SeekFrom::Data(offset)) {
            Err(Errno::NXIO) => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    /// A byte of each chunk in the range that has data.
    pub(crate) fn data_in(&self, range: Range<u64>, chunk_bytes: u64) -> io::Result<Vec<Range<u64>>> {
        let (mut data, mut at) = (Vec::new(), range.start);
        while let Some(found) = self.next_data(at)?.filter(|found| *found < range.end) {
            data.push(found..found + 1);
            at = (found + 1).next_multiple_of(chunk_bytes);
        }
        Ok(data)
    }

    /// Refuses a file that is open for writing.
    pub(crate) fn traces(&self) -> Result<Traces, Error> {
        // By its path, to notice a file that has been replaced.
        let metadata = fs::metadata(&self.path)?;
        if !self.is_device {
            let modified = (metadata.mtime(), metadata.mtime_nsec());
            let traces = Traces::File { inode: metadata.ino(), size_bytes: metadata.len(), modified };
            return if has_writer(&self.file) { Err(Error::InUse) } else { Ok(traces) };
        }
        // Writes that others have left in the page cache are only counted when they leave it.
        self.file.sync_data()?;
        let number = metadata.rdev();
        let counts = fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", major(number), minor(number)));
        let field = |index: usize| Some(counts.as_ref().ok()?.split_whitespace().nth(index)?.to_owned());
        Ok(Traces::Device { size_bytes: size_bytes(&self.file)?, sectors: [field(6), field(13)] })
    }
}

fn size_bytes(file: &File) -> io::Result<u64> {
    Ok(seek(file, SeekFrom::End(0))?)
}
