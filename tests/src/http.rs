//! Just enough HTTP for admin ports, consoles and WebDriver, and Prometheus metrics.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// The status code and the body of a GET.
///
/// # Errors
/// There is no valid HTTP answer.
pub fn get(address: SocketAddr, path: &str) -> Result<(u16, String), String> {
    request("GET", address, path)
}

/// The same as [`get`] for any method, with an empty body.
pub(crate) fn request(method: &str, address: SocketAddr, path: &str) -> Result<(u16, String), String> {
    let answer = send(address, &format!("{method} {path}"), &[("Host", "quoin")], "")?;
    Ok((answer.code, answer.text()))
}

/// What a server has answered.
#[derive(Debug)]
pub struct Answer {
    /// The status code.
    pub code: u16,
    /// By their names in lower case.
    pub headers: BTreeMap<String, String>,
    /// The body.
    pub body: Vec<u8>,
}

impl Answer {
    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Sends a request such as `POST /login`. Unless `headers` has a `Host`, that is the address.
///
/// # Errors
/// There is no valid HTTP answer.
pub fn send(
    address: SocketAddr,
    request: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Result<Answer, String> {
    let mut head = format!("{request} HTTP/1.1\r\nConnection: close\r\nContent-Length: {}\r\n", body.len());
    let own = address.to_string();
    let host = headers.iter().all(|(name, _)| *name != "Host").then_some(("Host", own.as_str()));
    head.extend(headers.iter().copied().chain(host).map(|(name, value)| format!("{name}: {value}\r\n")));
    let ask = || {
        let mut stream = TcpStream::connect_timeout(&address, PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(format!("{head}\r\n{body}").as_bytes())?;
        read_answer(&mut BufReader::new(stream))
    };
    ask().map_err(|error| format!("{request} at {address}: {error}"))
}

fn read_answer(stream: &mut impl BufRead) -> io::Result<Answer> {
    let lines: Vec<String> = stream
        .lines()
        .take_while(|line| !line.as_ref().is_ok_and(String::is_empty))
        .collect::<Result<_, _>>()?;
    let code = lines.first().and_then(|line| line.split(' ').nth(1)?.parse().ok());
    let code = code.ok_or_else(|| io::Error::other(format!("the answer is {lines:?}")))?;
    let headers = lines.iter().filter_map(|line| line.split_once(':'));
    let headers: BTreeMap<_, _> =
        headers.map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned())).collect();
    let mut body = Vec::new();
    let length = headers.get("content-length").and_then(|length| length.parse().ok());
    stream.take(length.unwrap_or(u64::MAX)).read_to_end(&mut body)?;
    Ok(Answer { code, headers, body })
}

/// The value of one metric without labels, by its full name.
///
/// # Errors
/// There is no answer, or no such metric.
pub fn metric(address: SocketAddr, name: &str) -> Result<f64, String> {
    let (_, body) = get(address, "/metrics")?;
    let value = body.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok());
    value.ok_or_else(|| format!("no metric {name} at http://{address}/metrics"))
}

/// Asks an admin port whether its process is ready.
///
/// # Errors
/// Why it is not.
pub fn ready(admin: SocketAddr) -> Result<(), String> {
    match get(admin, "/readyz")? {
        (200, _) => Ok(()),
        (code, why) => Err(format!("{code} {why}")),
    }
}
