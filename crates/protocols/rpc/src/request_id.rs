//! The id that makes it safe to repeat a request: a manager that did not answer may have carried it out.

use quoin_types::hex;
use tonic::metadata::{AsciiMetadataValue, BinaryMetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// The header with a request's id, in hex. The managers carry out only one request with the same id.
pub const REQUEST_ID: &str = "quoin-request-id";

/// The header with a person's signed permission to make a request in their name.
pub const DELEGATION: &str = "quoin-delegation-bin";

/// Gives the same id to all attempts of a request, and the caller's delegation if it has one.
#[derive(Clone, Debug)]
pub struct RequestId(AsciiMetadataValue, Option<BinaryMetadataValue>);

impl RequestId {
    pub(crate) fn new(delegation: Option<BinaryMetadataValue>) -> Result<Self, Status> {
        let mut id = [0; 16];
        getrandom::fill(&mut id).map_err(|error| Status::internal(format!("no random bytes: {error}")))?;
        Ok(Self(hex::encode(&id).parse().expect("hexadecimal digits are ASCII"), delegation))
    }
}

impl Interceptor for RequestId {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(REQUEST_ID, self.0.clone());
        if let Some(delegation) = &self.1 {
            request.metadata_mut().insert_bin(DELEGATION, delegation.clone());
        }
        Ok(request)
    }
}
