//! Calls with long answers. Their futures are boxed, so that the decoders are compiled here and not in the command line,
//! which is not optimized.

use crate::Attempt;
use futures_util::future::BoxFuture;
use quoin_api::v1::{ListVolumesReply, ListVolumesRequest};
use tonic::{Response, Status};

// Inlining would move the future back into the caller's crate.
#[inline(never)]
pub(crate) fn volumes(
    mut client: Attempt,
    request: ListVolumesRequest,
) -> BoxFuture<'static, Result<Response<ListVolumesReply>, Status>> {
    Box::pin(async move { client.list_volumes(request).await })
}
