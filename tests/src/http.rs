//! Reads the admin ports: just enough HTTP, and Prometheus metrics.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

/// The status code and the body of a GET.
///
/// # Errors
/// There is no valid HTTP answer.
pub fn get(address: SocketAddr, path: &str) -> Result<(u16, String), String> {
    request("GET", address, path)
}

/// The same as [`get`] for any method, with an empty body.
pub(crate) fn request(method: &str, address: SocketAddr, path: &str) -> Result<(u16, String), String> {
    let ask = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&address, PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(
            format!("{method} {path} HTTP/1.1\r\nHost: quoin\r\nConnection: close\r\n\r\n").as_bytes(),
        )?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    };
    let answer = ask().map_err(|error| format!("http://{address}{path}: {error}"))?;
    let (head, body) =
        answer.split_once("\r\n\r\n").ok_or_else(|| format!("http://{address}{path}: {answer}"))?;
    let code = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    Ok((code.ok_or_else(|| format!("http://{address}{path}: {head}"))?, body.to_owned()))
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
