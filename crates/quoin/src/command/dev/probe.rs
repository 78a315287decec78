//! Checks whether a process answers: at its admin port, and through its NBD export.

use bytes::BytesMut;
use quoin_nbd::client::{ClientHandshake, ClientStep};
use std::io::{self, Error, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long one check may take. The NBD check includes attaching the volume.
const HTTP_TIMEOUT: Duration = Duration::from_secs(2);
const NBD_TIMEOUT: Duration = Duration::from_secs(10);
/// How much of an HTTP answer is read.
const ANSWER_BYTES_MAX: u64 = 4096;

/// Asks an admin port for `/healthz` or `/readyz`. The error is the process's own explanation, if it gave one.
pub(crate) async fn http(address: SocketAddr, path: &str) -> Result<(), String> {
    let answer = match timeout(HTTP_TIMEOUT, get(address, path)).await {
        Ok(answer) => answer.map_err(|error| format!("{address} does not answer: {error}"))?,
        Err(_) => return Err(format!("{address} does not answer")),
    };
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    match head.split(' ').nth(1) {
        Some("200") => Ok(()),
        _ if body.trim().is_empty() => Err(head.lines().next().unwrap_or("an empty answer").to_owned()),
        _ => Err(body.trim().to_owned()),
    }
}

async fn get(address: SocketAddr, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    let mut answer = Vec::new();
    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// Opens an export as a client would, up to the point where it could read and write, and disconnects.
pub(crate) async fn nbd(address: SocketAddr, export: &str) -> Result<(), String> {
    match timeout(NBD_TIMEOUT, open_and_leave(address, export)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("the export {export} does not open")),
    }
}

async fn open_and_leave(address: SocketAddr, export: &str) -> io::Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    // Without a name, so that it replaces no connection of a disk that is attached on this machine.
    let mut handshake = ClientHandshake::new(export);
    let mut input = BytesMut::new();
    loop {
        match handshake.advance(&mut input).map_err(Error::other)? {
            ClientStep::NeedMore { missing } => {
                input.reserve(missing);
                if stream.read_buf(&mut input).await? == 0 {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
            }
            ClientStep::Send(bytes) => stream.write_all(&bytes).await?,
            // The gateway treats the end of the stream like `NBD_CMD_DISC`.
            ClientStep::Opened(_) => return stream.shutdown().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    // NBD proto.md, "Option haggling".
    const REPLY_TO_GO: &[u8] = b"\x00\x03\xe8\x89\x04\x55\x65\xa9\x00\x00\x00\x07";
    const REP_ACK: u32 = 1;
    const REP_INFO: u32 = 3;

    async fn serve_once(answer: Vec<u8>) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 256];
            stream.write_all(&answer).await.unwrap();
            stream.shutdown().await.unwrap();
            while stream.read(&mut request).await.unwrap() > 0 {}
        });
        address
    }

    fn greeting(replies: &[(u32, &[u8])]) -> Vec<u8> {
        let mut bytes = b"NBDMAGICIHAVEOPT\x00\x03".to_vec();
        for (kind, data) in replies {
            bytes.extend_from_slice(REPLY_TO_GO);
            bytes.extend_from_slice(&kind.to_be_bytes());
            bytes.extend_from_slice(&(data.len() as u32).to_be_bytes());
            bytes.extend_from_slice(data);
        }
        bytes
    }

    #[tokio::test]
    async fn an_export_that_does_not_open_is_an_error() {
        let good = serve_once(greeting(&[(REP_INFO, &[0; 12]), (REP_ACK, &[])])).await;
        assert_eq!(nbd(good, "vol1").await, Ok(()));
        let bad = serve_once(greeting(&[(1 << 31 | 6, b"no such volume")])).await;
        assert_eq!(nbd(bad, "vol1").await, Err("the export does not exist: no such volume".to_owned()));
        let hangs_up = serve_once(greeting(&[])).await;
        assert_eq!(open_and_leave(hangs_up, "vol1").await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
        let foreign = serve_once(b"HTTP/1.1 400 Bad Request\r\n".to_vec()).await;
        assert!(nbd(foreign, "vol1").await.is_err());
    }

    #[tokio::test]
    async fn readiness_comes_with_its_reason() {
        use std::sync::Arc;
        let shutdown = tokio_util::sync::CancellationToken::new();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let ready: quoin_service::admin::Ready = Arc::new(|| Err("no leader yet".to_owned()));
        tokio::spawn(quoin_service::admin::serve_on(listener, Arc::default(), ready, shutdown));
        assert_eq!(http(address, "/healthz").await, Ok(()));
        assert_eq!(http(address, "/readyz").await, Err("no leader yet".to_owned()));
    }
}
