//! The headers in which clients and managers name their histories (rule C7).

use crate::versions::Versions;
use prost::Message;
use quoin_api::v1::{Answerer, History};
use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::Channel;

/// The header of a request with the newest [`History`] that the client knows.
pub const HISTORY: &str = "quoin-history-bin";
/// The header of a response with its [`Answerer`].
pub const ANSWERER: &str = "quoin-answerer-bin";

/// Sets a binary header to a message.
pub fn put(headers: &mut HeaderMap, name: &'static str, message: &impl Message) {
    let mut metadata = MetadataMap::from_headers(std::mem::take(headers));
    metadata.insert_bin(name, MetadataValue::from_bytes(&message.encode_to_vec()));
    *headers = metadata.into_headers();
}

/// The message in a binary header, unless it is missing or makes no sense.
pub fn get<M: Message + Default>(headers: &mut HeaderMap, name: &'static str) -> Option<M> {
    let metadata = MetadataMap::from_headers(std::mem::take(headers));
    let message = metadata.get_bin(name).and_then(|value| M::decode(value.to_bytes().ok()?).ok());
    *headers = metadata.into_headers();
    message
}

/// A channel for one call to one manager. It names the client's history, and notes who has answered. If it has
/// `versions`, it checks them first, so that the call's own limits on time apply to that too.
#[derive(Clone, Debug)]
pub struct Link {
    channel: Channel,
    history: Option<History>,
    answerer: Arc<OnceLock<Answerer>>,
    versions: Option<Arc<Versions>>,
}

impl Link {
    pub(crate) fn new(channel: Channel, history: Option<History>) -> Self {
        Self { channel, history, answerer: Arc::default(), versions: None }
    }

    pub(crate) fn checking(self, versions: Arc<Versions>) -> Self {
        Self { versions: Some(versions), ..self }
    }

    pub(crate) fn unchecked(self) -> Self {
        Self { versions: None, ..self }
    }

    /// `None` if no response has come. A manager that does not say who it is gives an empty one.
    pub(crate) fn answerer(&self) -> Option<&Answerer> {
        self.answerer.get()
    }
}

impl Service<Request<Body>> for Link {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, StdError>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let Self { mut channel, history, answerer, versions } = self.clone();
        Box::pin(async move {
            if let Some(versions) = versions {
                let asking = Self::new(channel.clone(), history.clone());
                if let Err(status) = versions.check(asking.clone()).await {
                    if let Some(theirs) = asking.answerer() {
                        answerer.get_or_init(|| theirs.clone());
                    }
                    return Err(status.into());
                }
            }
            if let Some(history) = &history {
                put(request.headers_mut(), HISTORY, history);
            }
            poll_fn(|context| channel.poll_ready(context)).await?;
            let mut response = channel.call(request).await?;
            answerer.get_or_init(|| get(response.headers_mut(), ANSWERER).unwrap_or_default());
            Ok(response)
        })
    }
}
