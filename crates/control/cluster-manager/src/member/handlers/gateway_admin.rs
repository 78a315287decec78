//! Operators' requests about gateways.

use super::{Context, Next, Refused};
use quoin_api::v1;

pub(crate) fn list(_: &v1::ListGatewaysRequest, cx: &Context<'_>) -> Next<v1::ListGatewaysReply> {
    cx.read(|view| Ok(view.all_gateways()))
}

pub(crate) fn detach(_: &v1::DetachVolumeRequest, _: &Context<'_>) -> Next<v1::Volume> {
    Err(Refused::invalid("this version cannot detach volumes"))
}

pub(crate) fn forget(_: &v1::ForgetGatewayRequest, _: &Context<'_>) -> Next<v1::ForgetGatewayReply> {
    Err(Refused::invalid("this version cannot forget gateways"))
}
