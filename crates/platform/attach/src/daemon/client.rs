//! Requests to the daemon. Each fails with a [`RequestError`], and each may be repeated.

use super::{Cause, Request, RequestError, SOCKET, receive, send};
use crate::device::{Backend, Device};
use crate::{Options, State};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use tokio::net::UnixStream;

/// The devices that the daemon serves, by their backend identifiers. An answer means that it is ready.
pub async fn states() -> Result<BTreeMap<String, State>, RequestError> {
    call(Request::States).await
}

/// Attaches a volume.
pub async fn attach(options: &Options) -> Result<Device, RequestError> {
    call(Request::Attach(options.clone())).await
}

/// Returns a device's state. The daemon takes the device over if no process serves it.
pub async fn take_over(backend: &Backend) -> Result<State, RequestError> {
    call(Request::TakeOver { backend: backend.to_string() }).await
}

/// Makes all requests to a device fail. The device stays, so no other volume gets its number while somebody still
/// refers to it.
pub async fn fail(backend: &Backend) -> Result<(), RequestError> {
    call(Request::Fail { backend: backend.to_string() }).await
}

/// Like [`crate::detach`]. A device that is gone counts as detached. With `force`, so does one that only remains
/// because a program has it open.
pub async fn detach(backend: &Backend, force: bool) -> Result<(), RequestError> {
    call(Request::Detach { backend: backend.to_string(), force }).await
}

async fn call<T: DeserializeOwned>(request: Request) -> Result<T, RequestError> {
    let answer = async {
        let mut stream = UnixStream::connect(SOCKET).await?;
        send(&mut stream, &request).await?;
        receive(&mut stream).await
    };
    answer.await.map_err(|error| RequestError {
        cause: Cause::NoDaemon,
        message: format!("`quoin attach-daemon` does not answer at {SOCKET}: {error}"),
    })?
}
