//! A directory that fails on demand.

use crate::memory::concatenated;
use crate::{Dir, File, Lock, MemDir, OpenMode, Queueing, device_error};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Kinds of operations that can be made to fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Reads.
    Read,
    /// Writes.
    Write,
    /// Syncs of files, and of the directory (which has an empty name). A file [loses writes](MemDir::fail_write_back) then.
    Sync,
    /// Allocations.
    Allocate,
    /// The creation or removal of a file, a change of its length, or the punching of a hole.
    Metadata,
}

/// What a fault does to an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// The operation fails with `EIO`.
    InputOutput,
    /// The operation fails with `ENOSPC`.
    NoSpace,
    /// The operation fails with `EFBIG`.
    TooLarge,
    /// Half of the data is written, and the operation fails with `EIO`.
    Half,
    /// The operation succeeds, but one bit of the data is flipped: the one with this index, modulo the length.
    FlipBit(u64),
}

/// One fault: from the `after`-th matching operation on, for `times` operations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fault {
    /// The kind of operation.
    pub operation: Operation,
    /// Only files whose name begins with this are affected; empty for all.
    pub name_prefix: String,
    /// How many matching operations succeed first.
    pub after: u64,
    /// How many are affected after that.
    pub times: u64,
    /// What happens to them.
    pub effect: Effect,
}

/// A directory whose operations fail as requested by [`FaultyDir::inject`]. Clones share their faults.
#[derive(Clone)]
pub struct FaultyDir {
    inner: MemDir,
    faults: Faults,
}

#[derive(Clone, Default)]
struct Faults(Arc<Mutex<Vec<Fault>>>);

impl Faults {
    /// Counts an operation, and returns how a fault affects it.
    fn next(&self, operation: Operation, name: &str) -> Option<Effect> {
        let mut faults = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut effect = None;
        for fault in
            faults.iter_mut().filter(|f| f.operation == operation && name.starts_with(&f.name_prefix))
        {
            if fault.after > 0 {
                fault.after -= 1;
            } else if fault.times > 0 && effect.is_none() {
                fault.times -= 1;
                effect = Some(fault.effect);
            }
        }
        effect
    }

    /// The same for operations without data, which only fail or succeed.
    fn check(&self, operation: Operation, name: &str) -> io::Result<()> {
        match self.next(operation, name) {
            None | Some(Effect::FlipBit(_)) => Ok(()),
            Some(effect) => Err(effect.error()),
        }
    }
}

impl Effect {
    fn error(self) -> io::Error {
        match self {
            Effect::NoSpace => io::ErrorKind::StorageFull.into(),
            Effect::TooLarge => io::ErrorKind::FileTooLarge.into(),
            _ => device_error(),
        }
    }
}

fn flip(bytes: &mut [u8], bit: u64) {
    if !bytes.is_empty() {
        let bit = bit % (bytes.len() as u64 * 8);
        bytes[(bit / 8) as usize] ^= 1 << (bit % 8);
    }
}

impl FaultyDir {
    /// Wraps a directory. There are no faults at first.
    pub fn new(inner: MemDir) -> Self {
        Self { inner, faults: Faults::default() }
    }

    /// Adds a fault.
    pub fn inject(&self, fault: Fault) {
        self.faults.0.lock().unwrap_or_else(PoisonError::into_inner).push(fault);
    }

    /// Whether some fault has not happened as often as it was to.
    pub fn has_faults_left(&self) -> bool {
        self.faults.0.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|fault| fault.times > 0)
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.faults.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

impl Dir for FaultyDir {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        if mode != OpenMode::Existing && self.inner.open(name, OpenMode::Existing).is_err() {
            self.faults.check(Operation::Metadata, name)?;
        }
        let inner = self.inner.open(name, mode)?;
        Ok(Arc::new(FaultyFile {
            inner,
            dir: self.inner.clone(),
            name: name.to_owned(),
            faults: self.faults.clone(),
        }))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.faults.check(Operation::Metadata, name)?;
        self.inner.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn sync(&self) -> io::Result<()> {
        self.faults.check(Operation::Sync, "")?;
        self.inner.sync()
    }

    fn queueing(&self) -> Queueing {
        self.inner.queueing()
    }

    fn lock(&self) -> io::Result<Lock> {
        self.inner.lock()
    }
}

struct FaultyFile {
    inner: Arc<dyn File>,
    dir: MemDir,
    name: String,
    faults: Faults,
}

impl File for FaultyFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let effect = self.faults.next(Operation::Read, &self.name);
        if let Some(effect) = effect.filter(|effect| !matches!(effect, Effect::FlipBit(_))) {
            return Err(effect.error());
        }
        self.inner.read_at(buffer, offset)?;
        if let Some(Effect::FlipBit(bit)) = effect {
            flip(buffer, bit);
        }
        Ok(())
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
        match self.read_at(buffer, offset) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            read => read.map(|()| true),
        }
    }

    fn prefetch(&self, range: Range<u64>) {
        self.inner.prefetch(range);
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        match self.faults.next(Operation::Write, &self.name) {
            None => self.inner.write_at(data, offset),
            Some(Effect::FlipBit(bit)) => {
                let mut damaged = data.to_vec();
                flip(&mut damaged, bit);
                self.inner.write_at(&damaged, offset)
            }
            Some(effect) => {
                if effect == Effect::Half {
                    self.inner.write_at(&data[..data.len() / 2], offset)?;
                }
                Err(effect.error())
            }
        }
    }

    fn write_vectored_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.write_at(&concatenated(slices), offset)
    }

    fn write_direct_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let data = self.after_fault(slices, offset)?;
        self.inner.write_direct_at(&[IoSlice::new(&data)], offset)
    }

    /// A fault of a sync makes it fail, too. The data is then written, but not durable.
    fn write_durably_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let data = self.after_fault(slices, offset)?;
        let slices = [IoSlice::new(&data)];
        match self.faults.check(Operation::Sync, &self.name) {
            Ok(()) => self.inner.write_durably_at(&slices, offset),
            Err(error) => self.inner.write_direct_at(&slices, offset).and(Err(error)),
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.write_back()?;
        self.inner.sync()
    }

    fn write_out(&self, range: Range<u64>) -> io::Result<Duration> {
        self.write_back()?;
        self.inner.write_out(range)
    }

    fn start_write_out(&self, range: Range<u64>) -> io::Result<Duration> {
        self.inner.start_write_out(range)
    }

    fn rest(&self, time: Duration) {
        self.inner.rest(time);
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.faults.check(Operation::Allocate, &self.name)?;
        self.inner.allocate(offset, length)
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        self.faults.check(Operation::Allocate, &self.name)?;
        self.inner.reserve(length)
    }

    fn punch(&self, offset: u64, length: u64) -> io::Result<()> {
        self.faults.check(Operation::Metadata, &self.name)?;
        self.inner.punch(offset, length)
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        self.inner.next_data(offset)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.faults.check(Operation::Metadata, &self.name)?;
        self.inner.set_len(length)
    }

    fn expect_random_reads(&self) -> io::Result<()> {
        self.inner.expect_random_reads()
    }

    fn drop_cached(&self, offset: u64, length: u64) -> io::Result<()> {
        self.inner.drop_cached(offset, length)
    }
}

impl FaultyFile {
    fn write_back(&self) -> io::Result<()> {
        self.faults
            .check(Operation::Sync, &self.name)
            .inspect_err(|_| self.dir.fail_write_back(&self.name, || true))
    }

    /// Applies a fault to a direct write, and returns the data that is still to be written.
    fn after_fault(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<Vec<u8>> {
        let mut data = concatenated(slices);
        match self.faults.next(Operation::Write, &self.name) {
            None => Ok(data),
            Some(Effect::FlipBit(bit)) => {
                flip(&mut data, bit);
                Ok(data)
            }
            Some(effect) => {
                if effect == Effect::Half {
                    // A device writes whole sectors, but it may fail in the middle of a block.
                    self.inner.write_at(&data[..data.len() / 2 + 512], offset)?;
                }
                Err(effect.error())
            }
        }
    }
}
