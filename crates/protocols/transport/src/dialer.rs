//! Connects to a storage node or a mover again whenever its session has ended.

use crate::{Greeted, ReadError, Routes};
use quoin_types::Backoff;
use quoin_wire::Hello;
use std::io;
use std::time::Duration;

/// The attempts to reach one address. Call [`Dialer::dial`] in a loop, and serve each session that it returns.
#[derive(Debug)]
pub struct Dialer<'a> {
    routes: &'a Routes,
    address: &'a str,
    within: Duration,
    backoff: Backoff,
    has_dialed: bool,
}

impl<'a> Dialer<'a> {
    /// Each attempt must succeed `within` this time.
    pub fn new(routes: &'a Routes, address: &'a str, within: Duration, backoff: Backoff) -> Self {
        Self { routes, address, within, backoff, has_dialed: false }
    }

    /// Pauses, except the first time, and then makes one attempt.
    ///
    /// # Errors
    /// Those of `hello` and of [`Routes::open`].
    pub async fn dial(&mut self, hello: impl FnOnce() -> io::Result<Hello>) -> Result<Greeted, ReadError> {
        if std::mem::replace(&mut self.has_dialed, true) {
            tokio::time::sleep(self.backoff.next_pause()).await;
        }
        let greeted = self.routes.open(self.address, hello()?, self.within).await?;
        self.backoff.reset();
        Ok(greeted)
    }
}
