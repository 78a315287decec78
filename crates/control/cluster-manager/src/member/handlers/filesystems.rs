//! How full filesystems are. CSI node plugins measure that, and the Kubernetes operator asks for it to grow claims. The
//! leader only passes it on, and a new one knows nothing until the next measurement.

use super::lookup::referred_to;
use super::{Context, Next, Refused, Step};
use crate::view::millis;
use quoin_api::v1;

/// The most volumes in one question.
const ASKED_MAX: usize = 1000;

pub(crate) fn report(
    request: &v1::ReportFilesystemRequest,
    cx: &mut Context<'_>,
) -> Next<v1::ReportFilesystemReply> {
    let volume = referred_to(cx.state, request.volume.as_ref())?;
    // A machine that has lost the volume may still have an old view of its filesystem.
    let has_it = volume.serving().is_some_and(|attachment| attachment.gateway.0 == request.gateway);
    if let Some(usage) = request.usage.filter(|_| has_it) {
        cx.live.record_filesystem(volume.id, usage, cx.now);
    }
    Ok(Step::Answer(v1::ReportFilesystemReply {}))
}

pub(crate) fn get(request: &v1::GetFilesystemsRequest, cx: &Context<'_>) -> Next<v1::GetFilesystemsReply> {
    if request.volumes.len() > ASKED_MAX {
        return Err(Refused::invalid("the request names more than 1,000 volumes"));
    }
    let measured = request.volumes.iter().filter_map(|volume| {
        let (usage, at) = cx.live.filesystem(referred_to(cx.state, Some(volume)).ok()?.id)?;
        Some(v1::Filesystem {
            volume: Some(volume.clone()),
            usage: Some(usage),
            age_ms: millis(cx.now.since(at)),
        })
    });
    Ok(Step::Answer(v1::GetFilesystemsReply { filesystems: measured.collect() }))
}
