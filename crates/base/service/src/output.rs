//! Writes to a standard stream without depending on it.
//!
//! The stream's reader may be gone, its disk may be full, and a pipe that nobody empties would block the writing
//! thread, with all the clients that it serves. Text that cannot be written soon is dropped and counted.

use prometheus_client::metrics::counter::Counter;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, retry_on_intr, write};
use std::io;
use std::os::fd::AsFd;
use std::sync::{LazyLock, Mutex, PoisonError};

/// How many texts were dropped, on all streams of this process.
pub static LOST: LazyLock<Counter> = LazyLock::new(Counter::default);

/// How long to wait for the reader to make room, unless the previous text was already dropped.
const WAIT_MAX: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };
/// A pipe that reports room takes this much without blocking (`PIPE_BUF`, pipe(7)).
const PIECE_BYTES: usize = 4096;

/// A standard stream. Texts from different threads do not mix.
#[derive(Debug)]
pub struct Output<F> {
    stream: F,
    last: Mutex<Last>,
}

/// What happened to the previous text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Last {
    Written,
    Lost,
    /// Only its beginning was written.
    Torn,
}

impl<F: AsFd> Output<F> {
    /// Writes to this stream directly, bypassing any buffer that it has.
    pub const fn new(stream: F) -> Self {
        Self { stream, last: Mutex::new(Last::Written) }
    }

    /// Writes whole lines, or drops them.
    pub fn tell(&self, text: &[u8]) {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let timeout = if *last == Last::Written { WAIT_MAX } else { Timespec { tv_sec: 0, tv_nsec: 0 } };
        let is_torn = *last == Last::Torn;
        if is_torn && self.write(b"\n", &timeout) == 0 {
            LOST.inc();
            return;
        }
        *last = match self.write(text, &timeout) {
            written if written == text.len() => Last::Written,
            0 => Last::Lost,
            _ => Last::Torn,
        };
        if *last != Last::Written {
            LOST.inc();
        }
    }

    /// Returns how many bytes could be written.
    fn write(&self, text: &[u8], timeout: &Timespec) -> usize {
        let mut written = 0;
        while written < text.len() {
            let piece = &text[written..text.len().min(written + PIECE_BYTES)];
            match self.wait(timeout).and_then(|()| retry_on_intr(|| write(&self.stream, piece))) {
                Ok(0) | Err(_) => break,
                Ok(count) => written += count,
            }
        }
        written
    }

    /// Waits until the stream has room, or reports an error.
    fn wait(&self, timeout: &Timespec) -> Result<(), Errno> {
        let mut streams = [PollFd::new(&self.stream, PollFlags::OUT)];
        match retry_on_intr(|| poll(&mut streams, Some(timeout)))? {
            0 => Err(Errno::AGAIN),
            _ => Ok(()),
        }
    }
}

/// Never fails, so that logging does not disturb its callers.
impl<F: AsFd> io::Write for &Output<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.tell(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::io::Read;

    #[test]
    fn lines_are_dropped_while_a_pipe_is_full_and_later_ones_are_whole() {
        let (reader, writer) = io::pipe().unwrap();
        let output = Output::new(writer);
        let line = [&[b'x'; 1000][..], b"\n"].concat();
        // More than any pipe holds by default, while nobody reads.
        let (count, lost) = (200, LOST.get());
        (0..count).for_each(|_| output.tell(&line));
        output.tell(&vec![b'y'; 1 << 20]);
        assert!(LOST.get() > lost + 1);
        let mut reader = io::BufReader::new(reader);
        let mut bytes = vec![0; 32 << 10];
        reader.read_exact(&mut bytes).unwrap();
        output.tell(b"there is room again\n");
        drop(output);
        let mut rest = String::new();
        reader.read_to_string(&mut rest).unwrap();
        assert!(rest.ends_with("\nthere is room again\n"), "{}", &rest[rest.len().saturating_sub(100)..]);
    }

    #[test]
    fn a_full_disk_and_a_closed_reader_are_not_errors() {
        let lost = LOST.get();
        let full = Output::new(File::options().write(true).open("/dev/full").unwrap());
        full.tell(b"lost\n");
        let (reader, writer) = io::pipe().unwrap();
        drop(reader);
        io::Write::write_all(&mut &Output::new(writer), b"lost\n").unwrap();
        assert!(LOST.get() >= lost + 2);
    }
}
