//! The log of failed logins. Initiators show little more than a status, so this is where an operator finds the reason.

use quoin_iscsi::Caller;
use quoin_os::clock;
use quoin_service::log_limit::LogLimit;
use std::net::SocketAddr;

#[derive(Default)]
pub(super) struct Log(LogLimit<30>);

impl Log {
    pub(super) fn write(&self, peer: SocketAddr, caller: Option<&Caller>, user: Option<&str>, reason: &str) {
        let Some(left_out) = self.0.count(clock::now()) else { return };
        if left_out > 0 {
            tracing::warn!(count = left_out, "more iSCSI logins have failed than were logged");
        }
        let initiator = caller.map(|caller| caller.initiator.as_str());
        let target_name = caller.map(|caller| caller.target.as_deref().unwrap_or("(discovery)"));
        tracing::warn!(%peer, initiator, user, target_name, reason, "an iSCSI login has failed");
    }
}
