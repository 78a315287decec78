//! TLS with keys that the server shares with its clients: s2n-tls, TLS 1.3.

use crate::TlsError;
use bytes::{Buf, BytesMut};
use s2n_tls::config::Config;
use s2n_tls::connection::{Builder, Connection};
use s2n_tls::enums::{Mode, PskHmac};
use s2n_tls::error::Error;
use s2n_tls::psk::Psk;
use s2n_tls::security::DEFAULT_TLS13;
use s2n_tls_tokio::{TlsAcceptor, TlsStream};
use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The shortest key that is accepted, in bytes (RFC 9257, section 6).
const KEY_BYTES_MIN: usize = 16;
/// The most keys. Each one makes every handshake a little slower.
const KEYS_MAX: usize = 1024;
/// How many bytes to decrypt at once.
const READ_BYTES: usize = 16 * 1024;

/// A client's name and the key that it shares with the server.
#[derive(Clone, PartialEq, Eq)]
pub struct PresharedKey {
    /// The client's name, which it sends in the clear.
    pub identity: String,
    secret: Vec<u8>,
}

impl fmt::Debug for PresharedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresharedKey").field("identity", &self.identity).finish_non_exhaustive()
    }
}

/// A file of keys is malformed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeyFileError {
    /// A line is not `name:key` with the key in hexadecimal digits.
    #[error("line {0} is not NAME:KEY with the key in hexadecimal digits")]
    Line(usize),
    /// A key is too short.
    #[error("the key in line {0} has fewer than {KEY_BYTES_MIN} bytes")]
    Short(usize),
    /// A name occurs twice.
    #[error("line {0} repeats a name")]
    Twice(usize),
    /// There are no keys.
    #[error("the file has no keys")]
    Empty,
    /// There are too many keys.
    #[error("there are more than {KEYS_MAX} keys")]
    Many,
}

/// Reads a file of keys as GnuTLS's `psktool` writes it: one line `name:key` for each client, with the key in
/// hexadecimal digits. Ignores empty lines, and those that begin with `#`.
///
/// # Errors
/// [`KeyFileError`], with the line number but nothing of the key.
pub fn read_keys(text: &str) -> Result<Vec<PresharedKey>, KeyFileError> {
    let mut keys: Vec<PresharedKey> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (identity, key) = line.rsplit_once(':').ok_or(KeyFileError::Line(number))?;
        let secret = hexadecimal(key).filter(|_| !identity.is_empty()).ok_or(KeyFileError::Line(number))?;
        if secret.len() < KEY_BYTES_MIN {
            return Err(KeyFileError::Short(number));
        }
        if keys.iter().any(|key| key.identity == identity) {
            return Err(KeyFileError::Twice(number));
        }
        keys.push(PresharedKey { identity: identity.to_owned(), secret });
    }
    match keys.len() {
        0 => Err(KeyFileError::Empty),
        count if count > KEYS_MAX => Err(KeyFileError::Many),
        _ => Ok(keys),
    }
}

fn hexadecimal(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    let pairs = text.as_bytes().chunks_exact(2);
    if !pairs.remainder().is_empty() {
        return None;
    }
    pairs.map(|pair| Some(digit(pair[0])? << 4 | digit(pair[1])?)).collect()
}

/// Creates sessions that accept all keys.
#[derive(Clone)]
pub(crate) struct KeyServer {
    config: Config,
    keys: Arc<[Psk]>,
}

impl KeyServer {
    pub(crate) fn new(keys: &[PresharedKey]) -> Result<Self, TlsError> {
        let mut config = s2n_tls::config::Builder::new();
        config.set_security_policy(&DEFAULT_TLS13)?;
        // s2n-tls delays errors to hide the timing of TLS 1.2's block ciphers. Without a certificate, only TLS 1.3 is
        // possible.
        config.set_max_blinding_delay(0)?;
        let keys: Result<Vec<Psk>, Error> = keys.iter().map(psk).collect();
        Ok(Self { config: config.build()?, keys: keys?.into() })
    }

    pub(crate) fn session(&self) -> KeySession {
        let pipe = Pipe::default();
        let (acceptor, end) = (TlsAcceptor::new(self.clone()), pipe.clone());
        let accepting = Box::pin(async move { acceptor.accept(end).await });
        KeySession { pipe, state: State::Accepting(accepting) }
    }
}

fn psk(key: &PresharedKey) -> Result<Psk, Error> {
    let mut psk = Psk::builder()?;
    psk.set_identity(key.identity.as_bytes())?.set_secret(&key.secret)?.set_hmac(PskHmac::SHA256)?;
    psk.build()
}

impl Builder for KeyServer {
    type Output = Connection;

    fn build_connection(&self, mode: Mode) -> Result<Connection, Error> {
        let mut connection = self.config.build_connection(mode)?;
        self.keys.iter().try_for_each(|key| connection.append_psk(key))?;
        Ok(connection)
    }
}

/// A session with pre-shared keys.
pub(crate) struct KeySession {
    pipe: Pipe,
    state: State,
}

type Accepting = Pin<Box<dyn Future<Output = Result<TlsStream<Pipe>, Error>> + Send>>;

enum State {
    Accepting(Accepting),
    Open(Box<TlsStream<Pipe>>),
    Failed,
}

impl KeySession {
    pub(crate) fn is_handshaking(&self) -> bool {
        matches!(self.state, State::Accepting(_))
    }

    /// The name of the key that the client has proven to know.
    pub(crate) fn identity(&self) -> Option<String> {
        let State::Open(stream) = &self.state else { return None };
        let connection: &Connection = (**stream).as_ref();
        let mut identity = vec![0; connection.negotiated_psk_identity_length().ok()?];
        connection.negotiated_psk_identity(&mut identity).ok()?;
        String::from_utf8(identity).ok().filter(|identity| !identity.is_empty())
    }

    /// Takes bytes from the client, and appends the decrypted data to `plain`. `true`: the client has ended the
    /// session.
    pub(crate) fn receive(&mut self, bytes: &mut BytesMut, plain: &mut BytesMut) -> Result<bool, TlsError> {
        self.pipe.ends().incoming.unsplit(bytes.split());
        let mut context = Context::from_waker(Waker::noop());
        if let State::Accepting(accepting) = &mut self.state {
            match accepting.as_mut().poll(&mut context) {
                Poll::Pending => return Ok(false),
                Poll::Ready(Ok(stream)) => self.state = State::Open(Box::new(stream)),
                Poll::Ready(Err(error)) => {
                    self.state = State::Failed;
                    return Err(error.into());
                }
            }
        }
        let State::Open(stream) = &mut self.state else { return Err(failed()) };
        loop {
            let mut piece = [0; READ_BYTES];
            let mut buffer = ReadBuf::new(&mut piece);
            match Pin::new(&mut **stream).poll_read(&mut context, &mut buffer) {
                Poll::Pending => return Ok(false),
                Poll::Ready(Ok(())) if buffer.filled().is_empty() => return Ok(true),
                Poll::Ready(Ok(())) => plain.extend_from_slice(buffer.filled()),
                Poll::Ready(Err(error)) => return Err(TlsError::Session(error.to_string())),
            }
        }
    }

    /// Encrypts as much as fits, and returns how many bytes that was.
    pub(crate) fn send(&mut self, plain: &[u8]) -> Result<usize, TlsError> {
        let State::Open(stream) = &mut self.state else { return Err(failed()) };
        match Pin::new(&mut **stream).poll_write(&mut Context::from_waker(Waker::noop()), plain) {
            Poll::Ready(Ok(count)) => Ok(count),
            Poll::Ready(Err(error)) => Err(TlsError::Session(error.to_string())),
            Poll::Pending => Ok(0),
        }
    }

    /// Tells the client that no more data follows.
    pub(crate) fn end(&mut self) {
        if let State::Open(stream) = &mut self.state {
            // One poll sends `close_notify`. More would wait for the client's, which is not needed.
            let _ = Pin::new(&mut **stream).poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
    }

    /// Moves the encrypted bytes to `output`.
    pub(crate) fn take_output(&mut self, output: &mut BytesMut) {
        output.unsplit(self.pipe.ends().outgoing.split());
    }
}

fn failed() -> TlsError {
    TlsError::Session("the session has failed".to_owned())
}

/// Both directions of a connection, in memory. s2n-tls uses this as its socket.
#[derive(Clone, Default)]
struct Pipe(Arc<Mutex<Ends>>);

impl Pipe {
    /// Nobody ever waits here. The lock only allows a session to move to another thread.
    fn ends(&self) -> MutexGuard<'_, Ends> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
struct Ends {
    incoming: BytesMut,
    outgoing: BytesMut,
    /// Never woken, because the session is polled again when more bytes arrive. Kept only for the contract of `poll`.
    reader: Option<Waker>,
}

impl AsyncRead for Pipe {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut ends = self.ends();
        if ends.incoming.is_empty() {
            ends.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        let count = ends.incoming.len().min(buffer.remaining());
        buffer.put_slice(&ends.incoming[..count]);
        ends.incoming.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.ends().outgoing.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_files_written_by_psktool() {
        let text =
            "# clients\nalice:00112233445566778899aabbccddeeff\n\nbob:x:FFEEDDCCBBAA99887766554433221100ff\n";
        let keys = read_keys(text).unwrap();
        assert_eq!(keys[0].identity, "alice");
        assert_eq!(keys[0].secret[..3], [0, 0x11, 0x22]);
        assert_eq!((keys[1].identity.as_str(), keys[1].secret.len()), ("bob:x", 17));
        assert!(!format!("{keys:?}").contains("11"), "keys are not shown");
    }

    #[test]
    fn errors_name_the_line() {
        let key = "00112233445566778899aabbccddeeff";
        for (text, error) in [
            (String::new(), KeyFileError::Empty),
            ("\n# nothing".to_owned(), KeyFileError::Empty),
            (key.to_owned(), KeyFileError::Line(1)),
            (format!("\n:{key}"), KeyFileError::Line(2)),
            (format!("a:{key}0"), KeyFileError::Line(1)),
            ("a:00zz2233445566778899aabbccddeeff".to_owned(), KeyFileError::Line(1)),
            ("a:0011".to_owned(), KeyFileError::Short(1)),
            (format!("a:{key}\na:{key}"), KeyFileError::Twice(2)),
        ] {
            assert_eq!(read_keys(&text).unwrap_err(), error, "{text}");
        }
        let many: String = (0..=KEYS_MAX).map(|n| format!("u{n}:{key}\n")).collect();
        assert_eq!(read_keys(&many).unwrap_err(), KeyFileError::Many);
    }
}
