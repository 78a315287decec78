//! What a server's replies are taken for. The server is a mock on loopback.

use crate::{Home, PATIENCE, SECRET};
use quoin_backup::{Cause, Error as Failure};
use quoin_backup_shell::{Error, Settings};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

const LIST: &str = "GET /bucket?";

/// Answers each request with the next status and code, and all further ones with the last. Like Amazon's, its replies
/// repeat the request's headers.
async fn serve(listener: TcpListener, replies: Vec<(u16, &str)>) {
    for (status, code) in replies.iter().chain(std::iter::repeat(replies.last().unwrap())) {
        let (stream, request) = receive(&listener).await;
        assert!(request.contains(SECRET));
        let code = if code.is_empty() { String::new() } else { format!("<Code>{code}</Code>") };
        let body = format!("<Error>{code}<CanonicalRequest>{request}</CanonicalRequest></Error>");
        answer(stream, *status, "", &body).await;
    }
}

/// The next connection, and the head of its request.
async fn receive(listener: &TcpListener) -> (TcpStream, String) {
    let (mut stream, mut request) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
    while stream.read_line(&mut request).await.unwrap() > 2 {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await.unwrap();
    (stream.into_inner(), request)
}

async fn answer(mut stream: TcpStream, status: u16, headers: &str, body: &str) {
    let head = format!("HTTP/1.1 {status} X\r\n{headers}connection: close\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
}

fn settings_for(home: &Home, address: SocketAddr) -> Settings {
    settings_with(home, address, "")
}

fn settings_with(home: &Home, address: SocketAddr, lines: &str) -> Settings {
    home.settings(&format!(
        "url = 's3://bucket'\nendpoint = 'http://{address}'\ncredentials_file = 'credentials'\n{lines}"
    ))
    .unwrap()
}

fn init_against(listener: &TcpListener) -> impl AsyncFnOnce(Duration) -> Failure + use<> {
    let (home, address) = (Home::new(), listener.local_addr().unwrap());
    async move |patience| match settings_for(&home, address).init(patience).await {
        Err(Error::Repository(error)) => error,
        other => panic!("{other:?}"),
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

#[tokio::test]
async fn no_redirect_is_followed() {
    for status in [301, 302, 303, 307, 308] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let elsewhere = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (init, location) = (init_against(&listener), elsewhere.local_addr().unwrap());
        let server = async {
            answer(receive(&listener).await.0, status, &format!("location: http://{location}/\r\n"), "")
                .await;
            // A read that is refused is followed by a question for the object's size.
            answer(receive(&listener).await.0, status, &format!("location: http://{location}/\r\n"), "")
                .await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            error = init(PATIENCE) => assert!(error.to_string().contains("redirects are not followed"), "{error}"),
            _ = elsewhere.accept() => panic!("it has followed {status}"),
            () = server => {}
        }
    }
}

#[tokio::test]
async fn each_request_has_the_credentials_that_their_file_had_last() {
    let (home, listener) = (Home::new(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let settings = settings_for(&home, listener.local_addr().unwrap());
    let bucket = quoin_backup_shell::Store::new(&settings.location, PATIENCE).unwrap().start();
    let key = quoin_backup::Key::new([1; 32]);
    let renewed = "aws_access_key_id = renewed\naws_secret_access_key = other";
    for (text, user) in [("", "me"), (renewed, "renewed"), ("aws_access_key_id = half", "renewed")] {
        home.write("credentials", text);
        let server = async {
            let (stream, request) = receive(&listener).await;
            answer(stream, 404, "", "<Code>NoSuchKey</Code>").await;
            request
        };
        let (_, request) = tokio::join!(quoin_backup::Repository::open(bucket.clone(), &key), server);
        assert!(request.contains(&format!("Credential={user}/")), "{request}");
    }
}

/// Runs `init` against a bucket that keeps nothing, so that it ends after one call of each kind. The first requests that
/// begin with `method` get these replies. Returns the heads of all requests.
async fn probe(lines: &str, method: &str, replies: &[(u16, &str)]) -> Vec<String> {
    let home = Home::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = settings_with(&home, listener.local_addr().unwrap(), lines);
    let mut requests = Vec::new();
    let mut replies = replies.iter().copied().peekable();
    let server = async {
        loop {
            let (stream, request) = receive(&listener).await;
            let (status, body) = match replies.next_if(|_| request.starts_with(method)) {
                Some(reply) => reply,
                None if request.starts_with(LIST) => {
                    (200, "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>")
                }
                None if request.starts_with("GET") => (404, "<Code>NoSuchKey</Code>"),
                None => (200, ""),
            };
            requests.push(request);
            answer(stream, status, "etag: 1\r\n", body).await;
        }
    };
    tokio::select! {
        result = settings.init(PATIENCE) => assert!(matches!(result, Err(Error::Repository(Failure::Missing { .. }))), "{result:?}"),
        () = server => {}
    }
    requests
}

#[tokio::test]
async fn a_passing_fault_or_a_false_reply_is_followed_by_the_same_request() {
    let usual = probe("", "none", &[]).await.len();
    let error = "<Error><Code>SlowDown</Code></Error>";
    let page = "<html><body>Log in</body></html>";
    for (method, reply) in [
        ("PUT", (400, "<Error><Code>RequestTimeout</Code></Error>")),
        ("PUT", (400, "<Error><Code>KMS.ThrottlingException</Code></Error>")),
        ("PUT", (400, "<Error><Code>ExpiredToken</Code></Error>")),
        ("PUT", (400, "<Error><Code>XAmzContentSHA256Mismatch</Code></Error>")),
        ("PUT", (200, error)),
        ("DELETE", (200, page)),
        ("GET", (200, page)),
        (LIST, (200, error)),
        (LIST, (200, page)),
        (LIST, (200, "")),
        (LIST, (200, "<ListBucketResult/>")),
        (LIST, (200, "<ListBucketResult><IsTruncated>false</IsTruncated>")),
        (LIST, (200, "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>")),
    ] {
        assert_eq!(probe("", method, &[reply]).await.len(), usual + 1, "{method}: {reply:?}");
    }
}

#[tokio::test]
async fn a_page_whose_token_does_not_advance_is_not_believed() {
    // XML and URLs escape this token in different ways.
    let next = "<IsTruncated>true</IsTruncated><NextContinuationToken>a+b&amp;c=</NextContinuationToken>";
    let first = format!("<ListBucketResult>{next}</ListBucketResult>");
    // Following this page would look like a repetition, so it has an entry that ends the listing if it is read.
    let stuck = format!("<ListBucketResult>{next}<Contents/></ListBucketResult>");
    let requests = probe("", LIST, &[(200, first.as_str()), (200, stuck.as_str())]).await;
    assert_eq!(requests.iter().filter(|request| request.contains("continuation-token=")).count(), 2);
}

#[tokio::test]
async fn uploads_carry_signed_headers_for_encryption_and_object_lock() {
    let lines = "upload_checksums = true\nserver_side_encryption = 'aws:kms'\nkms_key_id = 'alias/backups'";
    let requests = probe(lines, "none", &[]).await;
    let upload = requests.iter().find(|request| request.starts_with("PUT")).unwrap();
    for (name, value) in [
        ("x-amz-checksum-sha256", ""),
        ("x-amz-server-side-encryption", "aws:kms"),
        ("x-amz-server-side-encryption-aws-kms-key-id", "alias/backups"),
    ] {
        assert!(
            upload.contains(&format!("{name}: {value}")) && upload.contains(&format!(";{name}")),
            "{upload}"
        );
    }
    // Amazon refuses a read that has them.
    assert_eq!(requests.iter().filter(|request| request.contains("encryption")).count(), 1);
}

#[tokio::test]
async fn the_keys_come_from_the_chosen_profile_or_the_default_or_the_only_one() {
    let keys =
        |user: &str| format!("aws_access_key_id = {user} # mine\r\naws_secret_access_key: {SECRET}\r\n");
    let several = format!(
        "\u{feff}[other]\r\n{}aws_session_token = others\r\n; note\r\n[default] # note\r\nregion = x\r\ns3 =\r\n  a = b\r\n{}\
         aws_session_token =\r\n[profile my backups]\r\n{}aws_security_token = own\r\naws_session_token = own\r\n",
        keys("other"),
        keys("usual"),
        keys("chosen")
    );
    let single = format!("[default]\nregion = x\n[any]\n{}", keys("only"));
    for (text, line, user, token) in [
        (&several, "", "usual", None),
        (&several, "credentials_profile = 'my backups'", "chosen", Some("own")),
        (&single, "", "only", None),
    ] {
        let home = Home::new();
        home.write("credentials", text);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let settings = settings_with(&home, listener.local_addr().unwrap(), line);
        let request = tokio::select! {
            result = settings.open(PATIENCE) => panic!("{result:?}"),
            (_, request) = receive(&listener) => request,
        };
        assert!(request.contains(&format!("Credential={user}/")), "{request}");
        assert_eq!(request.lines().find_map(|line| line.strip_prefix("x-amz-security-token: ")), token);
    }
}

#[tokio::test]
async fn a_whole_object_may_answer_a_range_that_covers_it() {
    let (home, listener) = (Home::new(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let settings = settings_for(&home, listener.local_addr().unwrap());
    let server = async {
        loop {
            answer(receive(&listener).await.0, 200, "etag: 1\r\n", "not\0ours").await;
        }
    };
    tokio::select! {
        result = settings.open(Duration::from_secs(5)) => {
            assert!(matches!(result, Err(Error::Repository(Failure::Damaged { .. }))), "{result:?}");
        }
        () = server => {}
    }
}
