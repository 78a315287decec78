//! The system calls of Linux AIO, and their structures (`linux/aio_abi.h`).

use libc::{c_long, c_ulong, syscall};
use std::io;
use std::ptr;

pub(crate) const READ: u16 = 0;
pub(crate) const WRITE_VECTORED: u16 = 8;
/// The flag for a request with an `eventfd`.
pub(crate) const SIGNALS: u32 = 1;

/// `struct iocb`.
#[repr(C)]
#[derive(Default)]
pub(crate) struct Control {
    pub(crate) data: u64,
    /// The `RWF_` flags are the upper half in either byte order. The kernel writes to the lower one.
    pub(crate) key_and_flags: u64,
    pub(crate) operation: u16,
    pub(crate) priority: i16,
    pub(crate) descriptor: i32,
    pub(crate) address: u64,
    pub(crate) count: u64,
    pub(crate) offset: u64,
    pub(crate) reserved: u64,
    pub(crate) flags: u32,
    pub(crate) eventfd: i32,
}

/// `struct io_event`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub(crate) struct Event {
    pub(crate) data: u64,
    _control: u64,
    /// A number of bytes, or a negated error number.
    pub(crate) result: i64,
    _second_result: i64,
}

const _: () = assert!(size_of::<Control>() == 64 && size_of::<Event>() == 32);

/// A queue in the kernel.
pub(crate) struct Context {
    id: c_ulong,
    events: Vec<Event>,
}

impl Context {
    pub(crate) fn new(depth: usize) -> io::Result<Self> {
        let mut id: c_ulong = 0;
        // SAFETY: the kernel only writes to `id`.
        checked(unsafe { syscall(libc::SYS_io_setup, depth, &raw mut id) })?;
        Ok(Self { id, events: vec![Event::default(); depth] })
    }

    /// Returns how many of the requests the kernel has taken. An error is about the first one.
    ///
    /// # Safety
    /// The memory that a taken request names must be left to the kernel until its event has been returned. Only its list of
    /// slices is copied at once.
    pub(crate) unsafe fn submit(&self, controls: &mut [Control]) -> io::Result<usize> {
        let pointers: Vec<*mut Control> = controls.iter_mut().map(ptr::from_mut).collect();
        // SAFETY: the pointers are valid during the call, and the caller answers for the buffers.
        checked(unsafe { syscall(libc::SYS_io_submit, self.id, pointers.len(), pointers.as_ptr()) })
    }

    /// The requests that have ended. Waits for `wanted` of them, unless a signal comes first.
    pub(crate) fn events(&mut self, wanted: usize) -> &[Event] {
        let no_time = [0_i64; 2];
        let timeout = if wanted == 0 { no_time.as_ptr() } else { ptr::null() };
        let room = self.events.len();
        let events = self.events.as_mut_ptr();
        // SAFETY: the kernel writes at most `room` events, and the timeout is null or as large as a `timespec`.
        let result = unsafe { syscall(libc::SYS_io_getevents, self.id, wanted, room, events, timeout) };
        match checked(result) {
            Ok(count) => &self.events[..count],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => &[],
            Err(error) => panic!("io_getevents has refused valid arguments: {error}"),
        }
    }

    /// Waits for all requests, and frees the queue.
    pub(crate) fn destroy(self) -> io::Result<()> {
        // SAFETY: the call takes no memory of ours, and the id is not used again.
        checked(unsafe { syscall(libc::SYS_io_destroy, self.id) }).map(drop)
    }
}

fn checked(result: c_long) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}
