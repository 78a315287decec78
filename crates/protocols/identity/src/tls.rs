//! The handshakes of mutual TLS 1.3. A port serves TLS and plain text alike, and tells them apart by the first byte.

use crate::authority::server_name;
use crate::trust::PROVIDER;
use crate::{Origin, Peer, Security, Trust, Untrusted};
use quoin_types::identity::Role;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme};
use std::io;
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// The first byte of a TLS handshake.
const TLS_BEGINS: u8 = 0x16;
/// HTTP/2 begins with `PRI`, and a frame of the data plane with `QUO`.
const HTTP_2_BEGINS: u8 = b'P';

/// What a connection carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// gRPC.
    Grpc,
    /// The frames of the data plane.
    Frames,
}

impl Protocol {
    /// Its name in ALPN (RFC 7301).
    fn name(self) -> Vec<u8> {
        match self {
            Self::Grpc => b"h2".to_vec(),
            Self::Frames => b"quoin".to_vec(),
        }
    }
}

/// A TCP connection, after its handshake if it has one.
#[derive(Debug)]
pub enum Link {
    /// In plain text.
    Plain(TcpStream),
    /// Encrypted.
    Tls(Box<TlsStream<TcpStream>>),
}

/// A connection that somebody else has opened.
#[derive(Debug)]
pub struct Accepted {
    /// The connection.
    pub link: Link,
    /// Who has opened it. The caller decides what to allow.
    pub origin: Origin,
    /// What it wants.
    pub protocol: Protocol,
}

/// Why a server that answers cannot be used. It is the source of an [`io::Error`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HandshakeError {
    /// Its certificate does not count.
    #[error("{0}")]
    Untrusted(Untrusted),
    /// It is somebody else.
    #[error("it has the certificate of {0}")]
    Other(String),
    /// It speaks only plain text.
    #[error("it does not use TLS")]
    Plain,
    /// This process knows no CA yet, and may not use plain text.
    #[error("this process has not joined the cluster yet")]
    NotJoined,
}

impl HandshakeError {
    /// Finds one among an error's causes.
    pub fn cause_of<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Self> {
        // The `source` of an `io::Error` skips the error that it wraps.
        let mut causes = std::iter::successors(Some(error), |error| error.source());
        causes.find_map(|error| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
    }
}

impl From<HandshakeError> for io::Error {
    fn from(error: HandshakeError) -> Self {
        Self::new(io::ErrorKind::PermissionDenied, error)
    }
}

impl Security {
    /// Begins TLS with a server of this role. Nothing is sent to one that is not trusted, not even our certificate.
    pub async fn connect(
        &self,
        stream: TcpStream,
        role: Role,
        protocol: Protocol,
    ) -> io::Result<(Link, Peer)> {
        let known = self.known();
        if known.trust.message().authorities.is_empty() {
            return Err(HandshakeError::NotJoined.into());
        }
        let verifier = Arc::new(ServerVerifier { trust: known.trust, role, verdict: OnceLock::new() });
        let builder = ClientConfig::builder_with_provider(PROVIDER.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone());
        let mut config = match known.credentials {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.for_tls))),
            None => builder.with_no_client_auth(),
        };
        (config.alpn_protocols, config.resumption) = (vec![protocol.name()], Resumption::disabled());
        let name =
            server_name(role).and_then(|name| ServerName::try_from(name).ok()).expect("a server's role");
        let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        match (connected, verifier.verdict.get().cloned()) {
            (_, Some(Err(refusal))) => Err(refusal.into()),
            (Ok(stream), Some(Ok(peer))) => Ok((Link::Tls(Box::new(stream.into())), peer)),
            (Ok(_), None) => Err(io::Error::other("the server has shown no certificate")),
            (Err(error), _) => Err(match error.get_ref().and_then(|cause| cause.downcast_ref()) {
                Some(rustls::Error::InvalidMessage(_)) => HandshakeError::Plain.into(),
                _ => error,
            }),
        }
    }

    /// Waits for a connection's first byte, and for its handshake if it begins one. The caller limits the time. rustls
    /// limits the memory, to about 100 KiB.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Accepted> {
        let mut first = [0];
        stream.peek(&mut first).await?;
        // Without credentials, the protocol itself rejects the handshake.
        if first != [TLS_BEGINS] || self.credentials().is_none() {
            let protocol = if first == [HTTP_2_BEGINS] { Protocol::Grpc } else { Protocol::Frames };
            return Ok(Accepted { link: Link::Plain(stream), origin: Origin::Anonymous, protocol });
        }
        let (stream, origin) = self.accept_tls(stream).await?;
        let is_frames = stream.get_ref().1.alpn_protocol() == Some(&Protocol::Frames.name());
        let protocol = if is_frames { Protocol::Frames } else { Protocol::Grpc };
        Ok(Accepted { link: Link::Tls(Box::new(stream)), origin, protocol })
    }

    /// The server's side of a handshake.
    pub async fn accept_tls<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<(TlsStream<S>, Origin)> {
        let own = self.credentials().ok_or(HandshakeError::NotJoined)?;
        let mut config = ServerConfig::builder_with_provider(PROVIDER.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(HasKey))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(own.for_tls)));
        config.alpn_protocols = vec![Protocol::Grpc.name(), Protocol::Frames.name()];
        config.send_tls13_tickets = 0;
        // The end without instructions for AES chooses the cipher.
        config.ignore_client_order = !quoin_os::processor::has_aes();
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
        let (_, session) = stream.get_ref();
        let origin = match session.peer_certificates() {
            Some(certificates) => {
                self.trust().verify(certificates).map_or_else(Origin::Untrusted, Origin::Known)
            }
            None => Origin::Anonymous,
        };
        Ok((stream.into(), origin))
    }
}

/// The part that both verifiers have in common: rustls's own check that the other side has its certificate's key.
macro_rules! check_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Err(rustls::PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            let algorithms = &PROVIDER.signature_verification_algorithms;
            rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ECDSA_NISTP256_SHA256]
        }
    };
}

/// Verifies the server of one connection.
#[derive(Debug)]
struct ServerVerifier {
    trust: Arc<Trust>,
    role: Role,
    verdict: OnceLock<Result<Peer, HandshakeError>>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        first: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verdict = match self.trust.verify(&[std::slice::from_ref(first), others].concat()) {
            Ok(peer) if peer.certified.principal.role == self.role => Ok(peer),
            Ok(other) => Err(HandshakeError::Other(other.certified.principal.to_string())),
            Err(untrusted) => Err(HandshakeError::Untrusted(untrusted)),
        };
        let result = verdict.as_ref().map(|_| ServerCertVerified::assertion());
        let result = result.map_err(|_| rustls::CertificateError::UnknownIssuer.into());
        self.verdict.get_or_init(|| verdict);
        result
    }

    check_signatures!();
}

/// Only checks that a client has the key of its certificate. [`Security::accept`] verifies the certificate right after
/// the handshake, because an alert could not tell the client what is wrong.
#[derive(Debug)]
struct HasKey;

impl ClientCertVerifier for HasKey {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    check_signatures!();
}
