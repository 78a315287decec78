//! A connection to the gateway with an open export.

use crate::Error;
use crate::duplex::Duplex;
use crate::origin::Origin;
use bytes::BytesMut;
use quoin_nbd::ConnectionName;
use quoin_nbd::client::{ClientHandshake, ClientStep, OpenError, OpenedExport};
use quoin_transport::{Queue, Stream};
use std::io;
use std::os::fd::AsFd;
use std::time::Duration;
use tokio::net::{TcpStream, UnixStream};

/// The prefix of a Unix socket's address.
pub(crate) const UNIX: &str = "unix://";
/// How much to read at once when it is unknown how much will arrive.
pub(crate) const READ_BYTES: usize = 128 * 1024;
/// How long connecting may take.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// How long the gateway may take to attach the volume: longer than it allows the cluster managers.
const OPEN_MAX: Duration = Duration::from_secs(30);

/// An open connection.
#[derive(Debug)]
pub(crate) struct Upstream<S = Stream> {
    pub(crate) stream: S,
    /// Bytes received after the handshake.
    pub(crate) input: BytesMut,
    /// Bytes still to be sent, perhaps beginning in the middle of a request.
    pub(crate) unsent: Queue,
    pub(crate) export: OpenedExport,
}

impl Upstream {
    /// Connects and opens the volume.
    pub(crate) async fn open(
        address: &str,
        volume: &str,
        name: Option<ConnectionName>,
    ) -> Result<Self, Error> {
        let no_gateway = |error| Error::NoGateway { address: address.to_owned(), error };
        let connected = tokio::time::timeout(CONNECT_MAX, connect(address)).await;
        let stream = connected.map_err(|late| no_gateway(late.into()))?.map_err(no_gateway)?;
        let opened = tokio::time::timeout(OPEN_MAX, Self::handshake(stream, volume, name)).await;
        opened.map_err(|late| no_gateway(late.into()))?.map_err(|failure| match failure {
            HandshakeError::Io(error) => no_gateway(error),
            HandshakeError::Refused(error) => {
                Error::Open { address: address.to_owned(), volume: volume.to_owned(), error }
            }
        })
    }

    /// Connects and opens the volume for a device that began with `origin`.
    ///
    /// # Errors
    ///
    /// [`Error::Interrupted`]: the device's requests must not continue anywhere.
    pub(crate) async fn open_again(
        address: &str,
        volume: &str,
        name: impl Into<Option<ConnectionName>>,
        origin: Option<Origin>,
    ) -> Result<Self, Error> {
        let name = name.into();
        let export = origin.map_or_else(|| volume.to_owned(), |origin| origin.export_for(volume));
        match (Self::open(address, &export, name).await, origin) {
            // The other gateway has the volume for its own clients, so the device cannot continue even if its own
            // gateway gets the volume back.
            (Err(Error::Open { error: OpenError::Elsewhere { message, attachment }, .. }), Some(origin))
                if !origin.is_continued_by(&attachment) =>
            {
                tracing::warn!(volume, "{message}");
                Err(Error::Interrupted(volume.to_owned()))
            }
            (opened, origin) => opened?.continues(origin, address, volume),
        }
    }

    /// The same connection, for a device's requests.
    pub(crate) fn for_relaying(self) -> io::Result<Upstream<Duplex>> {
        let Self { stream, input, unsent, export } = self;
        let stream = Duplex::new(stream.as_fd().try_clone_to_owned()?)?;
        Ok(Upstream { stream, input, unsent, export })
    }

    /// Checks that the requests of a device that began with `origin` may continue here. `address` and `volume` are for
    /// the error.
    fn continues(self, origin: Option<Origin>, address: &str, volume: &str) -> Result<Self, Error> {
        let Some(origin) = origin else { return Ok(self) };
        match &self.export.attachment {
            Some(now) if origin.is_continued_by(now) => Ok(self),
            Some(_) => Err(Error::Interrupted(volume.to_owned())),
            None => Err(Error::Unconfirmed { address: address.to_owned(), volume: volume.to_owned() }),
        }
    }

    async fn handshake(
        stream: Stream,
        volume: &str,
        name: Option<ConnectionName>,
    ) -> Result<Self, HandshakeError> {
        let mut handshake = ClientHandshake::new(volume);
        if let Some(name) = name {
            handshake = handshake.named(name);
        }
        let (mut input, mut unsent) = (BytesMut::new(), Queue::default());
        loop {
            match handshake.advance(&mut input)? {
                ClientStep::NeedMore { missing } => fill(&stream, &mut input, missing).await?,
                ClientStep::Send(bytes) => {
                    unsent.push_payload(bytes);
                    unsent.send_all(&stream).await?;
                }
                ClientStep::Opened(export) => {
                    return Ok(Self { stream, input, unsent, export });
                }
            }
        }
    }
}

async fn connect(address: &str) -> io::Result<Stream> {
    if let Some(path) = address.strip_prefix(UNIX) {
        return Ok(UnixStream::connect(path).await?.into());
    }
    let stream = Stream::from(TcpStream::connect(address).await?);
    stream.prepare(None)?;
    Ok(stream)
}

/// Receives more bytes from the gateway.
pub(crate) async fn fill(gateway: &Stream, input: &mut BytesMut, missing: usize) -> io::Result<()> {
    loop {
        gateway.readable().await?;
        input.reserve(missing.max(READ_BYTES));
        match gateway.try_read(input) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => return Ok(()),
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum HandshakeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Refused(#[from] OpenError),
}
