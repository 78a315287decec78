//! What a server's replies are taken for. The server is a mock on loopback.

use crate::{Home, PATIENCE, SECRET};
use quoin_backup::{Cause, Error as Failure};
use quoin_backup_shell::Error;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

/// Answers each request with the next status and code, and all further ones with the last. Like Amazon's, its replies
/// repeat the request's headers.
async fn serve(listener: TcpListener, replies: Vec<(u16, &str)>) {
    for (status, code) in replies.iter().chain(std::iter::repeat(replies.last().unwrap())) {
        let (mut stream, mut request) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
        while stream.read_line(&mut request).await.unwrap() > 2 {}
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await.unwrap();
        assert!(request.contains(SECRET));
        let code = if code.is_empty() { String::new() } else { format!("<Code>{code}</Code>") };
        let body = format!("<Error>{code}<CanonicalRequest>{request}</CanonicalRequest></Error>");
        let reply = format!(
            "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(reply.as_bytes()).await.unwrap();
    }
}

fn init_against(listener: &TcpListener) -> impl AsyncFnOnce(Duration) -> Failure + use<> {
    let (home, address) = (Home::new(), listener.local_addr().unwrap());
    async move |patience| {
        let lines =
            format!("url = 's3://bucket'\nendpoint = 'http://{address}'\ncredentials_file = 'credentials'");
        match home.settings(&lines).unwrap().init(patience).await {
            Err(Error::Repository(error)) => error,
            other => panic!("{other:?}"),
        }
    }
}

fn cause(error: &Failure) -> Cause {
    assert!(!format!("{error} {error:?}").contains(SECRET), "{error}");
    let Failure::Bucket { trouble, .. } = error else { panic!("{error}") };
    trouble.cause
}

#[tokio::test]
async fn each_refusal_has_its_cause_and_shows_no_secret() {
    let missing = (404, "NoSuchKey");
    for (replies, expected) in [
        (vec![(404, "NoSuchBucket")], Cause::NoBucket),
        (vec![(404, "")], Cause::Other),
        (vec![(301, "PermanentRedirect")], Cause::Other),
        (vec![(403, "SignatureDoesNotMatch")], Cause::Credentials),
        (vec![(400, "ExpiredToken")], Cause::Credentials),
        (vec![missing, (403, "AccessDenied")], Cause::Denied),
        (vec![missing, (403, "QuotaExceeded")], Cause::Full),
        (vec![(503, "SlowDown"), (500, ""), missing, (503, ""), (403, "AccessDenied")], Cause::Denied),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (init, server) = (init_against(&listener), tokio::spawn(serve(listener, replies.clone())));
        assert_eq!(cause(&init(PATIENCE).await), expected, "{replies:?}");
        server.abort();
    }
}

#[tokio::test]
async fn a_server_that_stays_silent_or_busy_counts_as_unreachable() {
    for is_silent in [true, false] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let init = init_against(&listener);
        let server = async {
            if !is_silent {
                serve(listener, vec![(503, "SlowDown")]).await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            error = init(Duration::from_secs(1)) => assert_eq!(cause(&error), Cause::Unreachable),
            () = server => {}
        }
    }
}
