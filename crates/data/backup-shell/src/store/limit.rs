//! Limits the rates of uploads and downloads. A pack takes seconds at such a rate, so it is sent in small pieces: pauses
//! between whole packs would still fill the link for most of a second each time.

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};
use quoin_types::rate_limit::RateLimit;
use reqwest::{Body, Client};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const PIECES_PER_SECOND: u64 = 100;
/// Makes up for timers that fire late.
const BURST_PIECES: u64 = 5;

/// The limits of a store.
#[derive(Clone, Default, Debug)]
pub struct Limits {
    /// For what is written.
    pub uploads: Option<Limit>,
    /// For what is read, apart from listings.
    pub downloads: Option<Limit>,
}

/// A rate that all its clones share. As an extension of a request, it tells [`Paced`] to keep to that rate.
#[derive(Clone, Debug)]
pub struct Limit {
    rate: Arc<Mutex<RateLimit>>,
    piece_bytes: usize,
    wait_max: Duration,
    /// A wider limit that also holds for it.
    outer: Option<Box<Limit>>,
}

impl Limit {
    /// `wait_max` is the time for all the uploads that can be under way at once. Their timeout is extended by it.
    pub fn new(bytes_per_second: u64, wait_max: Duration) -> Self {
        let piece_bytes = (bytes_per_second / PIECES_PER_SECOND).max(1);
        let rate = RateLimit::new(bytes_per_second, BURST_PIECES * piece_bytes);
        Self { rate: Arc::new(Mutex::new(rate)), piece_bytes: piece_bytes as usize, wait_max, outer: None }
    }

    /// The same, but what it lets through also counts for another limit.
    #[must_use]
    pub fn within(self, outer: Option<Self>) -> Self {
        Self { outer: outer.map(Box::new), ..self }
    }

    /// Waits for as long as it would take to transfer this.
    pub(super) async fn wait_for(&self, data: Bytes) {
        self.clone().pieces(data).for_each(async |_| {}).await;
    }

    /// Each piece comes when it is due. Uploads take turns, because each books only one piece at a time.
    fn pieces(self, data: Bytes) -> impl Stream<Item = Bytes> + Send {
        stream::unfold((self, data), |(limit, mut rest)| async move {
            if rest.is_empty() {
                return None;
            }
            let piece = rest.split_to(rest.len().min(limit.piece_bytes));
            let wait = limit.book(piece.len());
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
            }
            Some((piece, (limit, rest)))
        })
    }

    /// Returns how long these bytes must wait.
    fn book(&self, bytes: usize) -> Duration {
        let (mut rate, now) =
            (self.rate.lock().unwrap_or_else(PoisonError::into_inner), quoin_os::clock::now());
        let begins = rate.due().max(now);
        rate.spend(bytes as u64, begins);
        begins.since(now).max(self.outer.as_ref().map_or(Duration::ZERO, |outer| outer.book(bytes)))
    }
}

/// An HTTP client that obeys the [`Limit`] of a request, also when that is repeated.
#[derive(Debug)]
pub(super) struct Paced(pub(super) Client);

#[async_trait::async_trait]
impl HttpService for Paced {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Some(limit) = request.extensions_mut().remove::<Limit>() else {
            return HttpService::call(&self.0, request).await;
        };
        let ((head, body), timeout) = (request.into_parts(), super::s3::UPLOAD_MAX + limit.wait_max);
        let pieces =
            body.into_data_stream().map_ok(move |data| limit.clone().pieces(data).map(Ok::<_, HttpError>));
        let request =
            self.0.request(head.method, head.uri.to_string()).headers(head.headers).timeout(timeout);
        let reply = request.body(Body::wrap_stream(pieces.try_flatten())).send().await.map_err(failure)?;
        let (status, headers) = (reply.status(), reply.headers().clone());
        let mut response = HttpResponse::new(reply.bytes().await.map_err(failure)?.into());
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        Ok(response)
    }
}

/// An upload can always be repeated, and `object_store` does that for this kind.
fn failure(error: reqwest::Error) -> HttpError {
    HttpError::new(HttpErrorKind::Request, error.without_url())
}
