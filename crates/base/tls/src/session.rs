//! Sessions of either kind: with certificates or with pre-shared keys.

use crate::TlsError;
use crate::certificates::{self, ClientCertificates};
use crate::keys::{KeyServer, KeySession, PresharedKey};
use bytes::{Buf, BufMut, BytesMut};
use rustls::{ServerConfig, ServerConnection};
use std::io::{BufRead, IoSlice, Write};
use std::sync::Arc;

/// How much encrypted output a session buffers until it is sent, in bytes, give or take a record.
pub const OUTPUT_BYTES_MAX: usize = 256 * 1024;

/// Creates sessions. Cheap to clone.
#[derive(Clone)]
pub struct Server(Kind);

#[derive(Clone)]
enum Kind {
    Certificates(Arc<ServerConfig>),
    Keys(KeyServer),
}

impl Server {
    /// A server with a certificate. All texts are PEM; the chain begins with the server's own certificate.
    ///
    /// # Errors
    /// [`TlsError::Credentials`] names the invalid one.
    pub fn with_certificate(
        chain: &[u8],
        key: &[u8],
        clients: ClientCertificates,
        client_ca: Option<&[u8]>,
    ) -> Result<Self, TlsError> {
        certificates::configure(chain, key, clients, client_ca).map(|config| Self(Kind::Certificates(config)))
    }

    /// A server that shares a key with each of its clients, and has no certificate.
    ///
    /// # Errors
    /// A key cannot be used.
    pub fn with_keys(keys: &[PresharedKey]) -> Result<Self, TlsError> {
        Ok(Self(Kind::Keys(KeyServer::new(keys)?)))
    }

    /// Begins a session.
    ///
    /// # Errors
    /// There is no memory for one.
    pub fn session(&self) -> Result<Session, TlsError> {
        let engine = match &self.0 {
            Kind::Certificates(config) => {
                let mut connection = ServerConnection::new(config.clone())?;
                connection.set_buffer_limit(Some(OUTPUT_BYTES_MAX));
                Engine::Certificates(Box::new(connection))
            }
            Kind::Keys(keyed) => Engine::Keys(keyed.session()),
        };
        Ok(Session { engine, output: BytesMut::new() })
    }
}

/// The server's side of one session.
///
/// After every call, send what [`output`](Self::output) holds. Pass what the socket receives to
/// [`receive`](Self::receive). Once [`is_handshaking`](Self::is_handshaking) returns `false`, [`send`](Self::send)
/// encrypts. After an error, send the output, which may tell the client what was wrong, and close the connection.
pub struct Session {
    engine: Engine,
    output: BytesMut,
}

enum Engine {
    Certificates(Box<ServerConnection>),
    Keys(KeySession),
}

impl Session {
    /// Whether the handshake is still in progress, so that nothing can be sent yet.
    pub fn is_handshaking(&self) -> bool {
        match &self.engine {
            Engine::Certificates(connection) => connection.is_handshaking(),
            Engine::Keys(keys) => keys.is_handshaking(),
        }
    }

    /// The common names and DNS names in the client's certificate, once the handshake has verified it.
    pub fn certificate_names(&self) -> Vec<String> {
        let Engine::Certificates(connection) = &self.engine else { return Vec::new() };
        match connection.peer_certificates() {
            Some([own, ..]) if !connection.is_handshaking() => certificates::names(own),
            _ => Vec::new(),
        }
    }

    /// The name of the client's pre-shared key, once the handshake has proven that it knows the key.
    pub fn psk_identity(&self) -> Option<String> {
        match &self.engine {
            Engine::Certificates(_) => None,
            Engine::Keys(keys) => keys.identity(),
        }
    }

    /// Takes all bytes received, and appends the decrypted data to `plain`. `true`: the client has ended the
    /// session.
    ///
    /// # Errors
    /// The client violated TLS, or is not admitted.
    pub fn receive(&mut self, bytes: &mut BytesMut, plain: &mut BytesMut) -> Result<bool, TlsError> {
        let result = match &mut self.engine {
            Engine::Certificates(connection) => receive(connection, bytes, plain),
            Engine::Keys(keys) => keys.receive(bytes, plain),
        };
        self.collect();
        result
    }

    /// Encrypts, and returns how many bytes of the slices it has taken: none while [`OUTPUT_BYTES_MAX`] wait to be
    /// sent.
    ///
    /// # Errors
    /// The session has failed, or is still handshaking.
    pub fn send(&mut self, slices: &[IoSlice<'_>]) -> Result<usize, TlsError> {
        let mut taken = 0;
        while taken == 0 && self.output.len() < OUTPUT_BYTES_MAX {
            taken = match &mut self.engine {
                Engine::Certificates(connection) => connection
                    .writer()
                    .write_vectored(slices)
                    .map_err(|error| TlsError::Session(error.to_string()))?,
                Engine::Keys(keys) => send_each(keys, slices)?,
            };
            self.collect();
            if taken == 0 {
                break;
            }
        }
        Ok(taken)
    }

    /// Tells the client that no more data follows (`close_notify`). Otherwise it must assume that the data was cut off.
    pub fn end(&mut self) {
        match &mut self.engine {
            Engine::Certificates(connection) => connection.send_close_notify(),
            Engine::Keys(keys) => keys.end(),
        }
        self.collect();
    }

    /// The bytes to send. Remove what has been sent.
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.output
    }

    fn collect(&mut self) {
        match &mut self.engine {
            Engine::Certificates(connection) => {
                while connection.wants_write() {
                    connection.write_tls(&mut (&mut self.output).writer()).expect("memory takes all bytes");
                }
            }
            Engine::Keys(keys) => keys.take_output(&mut self.output),
        }
    }
}

fn send_each(keys: &mut KeySession, slices: &[IoSlice<'_>]) -> Result<usize, TlsError> {
    let mut taken = 0;
    for slice in slices {
        let mut rest: &[u8] = slice;
        while !rest.is_empty() {
            let count = keys.send(rest)?;
            taken += count;
            rest.advance(count);
            if count == 0 || taken >= OUTPUT_BYTES_MAX {
                return Ok(taken);
            }
        }
    }
    Ok(taken)
}

fn receive(
    connection: &mut ServerConnection,
    bytes: &mut BytesMut,
    plain: &mut BytesMut,
) -> Result<bool, TlsError> {
    let mut has_ended = false;
    while !bytes.is_empty() && !has_ended {
        let taken =
            connection.read_tls(&mut bytes.as_ref()).map_err(|error| TlsError::Session(error.to_string()))?;
        bytes.advance(taken);
        has_ended = connection.process_new_packets()?.peer_has_closed();
        let mut reader = connection.reader();
        while let Ok(piece) = reader.fill_buf()
            && !piece.is_empty()
        {
            plain.extend_from_slice(piece);
            let count = piece.len();
            reader.consume(count);
        }
    }
    Ok(has_ended)
}
