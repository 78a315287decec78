use super::*;
use futures_util::FutureExt;
use quoin_identity::{HandshakeError, Origin, Protocol, Security, Untrusted};
use quoin_types::identity::Role;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider};
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};

fn security(credentials: Option<Credentials>, trust: Trust) -> Security {
    let security = Security::default();
    security.set((credentials, trust));
    security
}

/// Whom a manager finds that it talks to, or why the client does not accept it as one.
async fn handshake(client: &Security, server: &Security) -> Result<Origin, HandshakeError> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let accept = async { server.accept(listener.accept().await.unwrap().0).await };
    match tokio::join!(client.connect(stream, Role::Manager, Protocol::Grpc), accept) {
        (Ok(_), accepted) => Ok(accepted.unwrap().origin),
        (Err(error), _) => Err(HandshakeError::cause_of(&error).unwrap().clone()),
    }
}

#[tokio::test]
async fn a_client_accepts_only_a_server_of_the_right_role_and_ca() {
    let ca = authority();
    let client = security(None, trust(&ca, &[]));
    let server = |by, principal| security(Some(member(by, principal, 1)), trust(&ca, &[]));
    assert_eq!(handshake(&client, &server(&ca, "manager/1")).await, Ok(Origin::Anonymous));
    let other_role = HandshakeError::Other("storage-node/a".to_owned());
    assert_eq!(handshake(&client, &server(&ca, "storage-node/a")).await, Err(other_role));
    let (other, other_ca) = (authority(), HandshakeError::Untrusted(Untrusted::OtherAuthority));
    assert_eq!(handshake(&client, &server(&other, "manager/1")).await, Err(other_ca));
}

#[tokio::test]
async fn a_revocation_ends_a_connection_and_refuses_the_next() {
    let ca = authority();
    let client = security(Some(member(&ca, "gateway/a", 1)), trust(&ca, &[]));
    let server = security(Some(member(&ca, "manager/1", 1)), trust(&ca, &[]));
    let origin = handshake(&client, &server).await.unwrap();
    let mut shut_out = Box::pin(server.until_shut_out(&origin));
    server.set((server.credentials(), trust(&ca, &[("gateway/b", 2)])));
    assert_eq!(shut_out.as_mut().now_or_never(), None);
    server.set((server.credentials(), trust(&ca, &[("gateway/a", 2)])));
    assert_eq!(shut_out.now_or_never(), Some(()));
    assert_eq!(
        handshake(&client, &server).await,
        Ok(Origin::Untrusted(Untrusted::Revoked("gateway/a".to_owned())))
    );
}

#[tokio::test]
async fn chacha20_is_used_if_either_end_lacks_instructions_for_aes() {
    let aes = cipher_suite::TLS13_AES_128_GCM_SHA256;
    let chacha = cipher_suite::TLS13_CHACHA20_POLY1305_SHA256;
    let fastest_here = if quoin_os::processor::has_aes() { aes } else { chacha };
    let ca = authority();
    let server = security(Some(member(&ca, "manager/1", 1)), trust(&ca, &[]));
    for (cipher_suites, expected) in
        [(vec![chacha, aes], chacha), (vec![aes, chacha], fastest_here), (vec![aes], aes)]
    {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(ca.to_message().certificate.into()).unwrap();
        let provider = Arc::new(CryptoProvider { cipher_suites, ..default_provider() });
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let (near, far) = tokio::io::duplex(1 << 16);
        let connect = tokio_rustls::TlsConnector::from(Arc::new(config))
            .connect("manager.quoin.internal".try_into().unwrap(), near);
        let (client, _) = tokio::try_join!(connect, server.accept_tls(far)).unwrap();
        assert_eq!(client.get_ref().1.negotiated_cipher_suite(), Some(expected));
    }
}
