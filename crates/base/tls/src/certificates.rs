//! TLS with a server certificate: rustls, TLS 1.2 and 1.3.

use crate::TlsError;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ServerConfig, WebPkiClientVerifier};
use rustls::{CipherSuite, RootCertStore};
use std::sync::Arc;
use x509_parser::extensions::GeneralName;

/// What a server without instructions for AES prefers. Any other lets the client choose.
const CHACHA20: [CipherSuite; 3] = [
    CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
];

/// Whether clients must present a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClientCertificates {
    /// Clients are not asked for one: the connection is encrypted, but anybody may connect.
    #[default]
    Off,
    /// A client need not present one, but if it does, it must be valid.
    Optional,
    /// Every client must present a valid one.
    Required,
}

/// Makes a server's configuration from PEM texts.
///
/// # Errors
/// [`TlsError::Credentials`] if a text has no certificate or key, or if they do not match.
pub(crate) fn configure(
    chain: &[u8],
    key: &[u8],
    clients: ClientCertificates,
    client_ca: Option<&[u8]>,
) -> Result<Arc<ServerConfig>, TlsError> {
    let mut provider = aws_lc_rs::default_provider();
    provider.cipher_suites.sort_by_key(|suite| !CHACHA20.contains(&suite.suite()));
    let provider = Arc::new(provider);
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(credentials("TLS"))?;
    let builder = match (clients, client_ca) {
        (ClientCertificates::Off, _) => builder.with_no_client_auth(),
        (_, None) => return Err(missing("the clients' CA")),
        (clients, Some(ca)) => {
            let mut roots = RootCertStore::empty();
            for certificate in certificates("the clients' CA", ca)? {
                roots.add(certificate).map_err(credentials("the clients' CA"))?;
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
            let verifier = if clients == ClientCertificates::Optional {
                verifier.allow_unauthenticated()
            } else {
                verifier
            };
            builder.with_client_cert_verifier(verifier.build().map_err(credentials("the clients' CA"))?)
        }
    };
    check_blocks("the key", key)?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(credentials("the key"))?;
    let chain = certificates("the certificate", chain)?;
    let mut config =
        builder.with_single_cert(chain, key).map_err(credentials("the certificate and its key"))?;
    config.ignore_client_order = !quoin_os::processor::has_aes();
    Ok(Arc::new(config))
}

/// Makes the configuration of a server that asks clients for no certificate, for those who use rustls themselves.
///
/// # Errors
/// [`TlsError::Credentials`] if a PEM text has no certificate or key, or if they do not match.
pub fn server_config(chain: &[u8], key: &[u8]) -> Result<Arc<ServerConfig>, TlsError> {
    configure(chain, key, ClientCertificates::Off, None)
}

/// The common names of a certificate's subject, and its DNS names. None if it cannot be read.
pub(crate) fn names(der: &[u8]) -> Vec<String> {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(der) else { return Vec::new() };
    let common = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    let mut names: Vec<String> = common.map(str::to_owned).collect();
    if let Ok(Some(alternatives)) = certificate.subject_alternative_name() {
        for name in &alternatives.value.general_names {
            if let GeneralName::DNSName(name) = name {
                names.push((*name).to_owned());
            }
        }
    }
    names
}

fn certificates(what: &'static str, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    check_blocks(what, text)?;
    let list: Result<Vec<_>, pem::Error> = CertificateDer::pem_slice_iter(text).collect();
    let list = list.map_err(credentials(what))?;
    if list.is_empty() { Err(missing(what)) } else { Ok(list) }
}

/// The parser would silently skip a block that is indented, or that `cat` has put behind a byte order mark.
fn check_blocks(what: &'static str, text: &[u8]) -> Result<(), TlsError> {
    const BEGIN: &[u8] = b"-----BEGIN ";
    let is_shifted = |line: &[u8]| {
        let rest = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).trim_ascii_start();
        rest.starts_with(BEGIN) && rest != line
    };
    match text.split(|byte| *byte == b'\n').position(is_shifted) {
        Some(index) => Err(credentials(what)(format!(
            "line {} is indented, or begins with a byte order mark",
            index + 1
        ))),
        None => Ok(()),
    }
}

fn missing(what: &'static str) -> TlsError {
    TlsError::Credentials { what, reason: "the file has no certificate in PEM".to_owned() }
}

fn credentials<E: std::fmt::Display>(what: &'static str) -> impl FnOnce(E) -> TlsError {
    move |error| TlsError::Credentials { what, reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::{certificates, names};
    use rcgen::{CertificateParams, DnType, KeyPair};

    #[test]
    fn a_block_that_would_be_skipped_is_refused() {
        let block = "-----BEGIN CERTIFICATE-----\r\nAA==\r\n-----END CERTIFICATE-----\r\n";
        let read = |before: &str| certificates("the chain", format!("{block}{before}{block}").as_bytes());
        assert_eq!(read("").unwrap().len(), 2);
        for before in ["  ", "\u{feff}"] {
            let said = read(before).unwrap_err().to_string();
            assert_eq!(said, "the chain: line 4 is indented, or begins with a byte order mark");
        }
    }

    #[test]
    fn a_certificate_has_its_common_name_and_its_dns_names() {
        let mut params =
            CertificateParams::new(vec!["db.example.net".to_owned(), "192.0.2.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "db");
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_eq!(names(certificate.der()), ["db", "db.example.net"]);
        assert!(names(b"no certificate").is_empty());
    }
}
