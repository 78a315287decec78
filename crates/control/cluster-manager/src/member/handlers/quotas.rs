//! Operators' requests about quotas.

use super::{Context, Next};
use crate::view::quotas;
use quoin_api::v1;
use quoin_cluster::commands::{SetOvercommit, SetQuota};

pub(crate) fn get(_: &v1::GetQuotasRequest, cx: &Context<'_>) -> Next<v1::Quotas> {
    cx.read(|view| Ok(quotas(view.state)))
}

pub(crate) fn set(request: &v1::SetQuotaRequest, cx: &Context<'_>) -> Next<v1::Quotas> {
    cx.propose(SetQuota { prefix: request.prefix.clone(), bytes: request.bytes }, |_, cx| {
        Ok(quotas(cx.state))
    })
}

pub(crate) fn set_overcommit(request: &v1::SetOvercommitRequest, cx: &Context<'_>) -> Next<v1::Quotas> {
    cx.propose(SetOvercommit { percent: request.percent }, |_, cx| Ok(quotas(cx.state)))
}
