//! Finds out whether other members' ports can be reached from here. It sends them nothing.

use futures_util::stream::{self, StreamExt};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::net::TcpStream;

/// Enough for a lost packet to be sent again, and less than a call to a manager may take.
const CONNECT_WITHIN: Duration = Duration::from_millis(2500);
/// How many addresses are tried at once.
pub const AT_ONCE: usize = 512;

/// Returns the error for each `host:port`, which is empty if it was reached.
pub async fn try_all(addresses: Vec<String>) -> BTreeMap<String, String> {
    stream::iter(addresses).map(try_one).buffer_unordered(AT_ONCE).collect().await
}

async fn try_one(address: String) -> (String, String) {
    let error = match tokio::time::timeout(CONNECT_WITHIN, TcpStream::connect(address.clone())).await {
        Ok(Ok(_)) => String::new(),
        Ok(Err(error)) if error.raw_os_error().is_some() => error.kind().to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no answer".to_owned(),
    };
    (address, error)
}
