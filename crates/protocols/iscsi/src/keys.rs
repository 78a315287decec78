//! The keys of sections 12 and 13, and the target's answer to each operational one. The target makes no offers.

use crate::limits::{BURST_BYTES_MAX, FIRST_BURST_BYTES_MAX, OPEN_R2TS_MAX, SEGMENT_BYTES_DEFAULT};
use crate::pdu::Digests;
use crate::text::{boolean, number};
use std::ops::RangeInclusive;

pub(crate) const INITIATOR_NAME: &str = "InitiatorName";
pub(crate) const TARGET_NAME: &str = "TargetName";
pub(crate) const SESSION_TYPE: &str = "SessionType";
pub(crate) const TARGET_ADDRESS: &str = "TargetAddress";
pub(crate) const TARGET_PORTAL_GROUP_TAG: &str = "TargetPortalGroupTag";
pub(crate) const SEGMENT_LENGTH: &str = "MaxRecvDataSegmentLength";
pub(crate) const MAX_BURST_LENGTH: &str = "MaxBurstLength";
pub(crate) const AUTH_METHOD: &str = "AuthMethod";
pub(crate) const CHAP_ALGORITHM: &str = "CHAP_A";
pub(crate) const CHAP_IDENTIFIER: &str = "CHAP_I";
pub(crate) const CHAP_CHALLENGE: &str = "CHAP_C";
pub(crate) const CHAP_NAME: &str = "CHAP_N";
pub(crate) const CHAP_RESPONSE: &str = "CHAP_R";

const LENGTHS: RangeInclusive<u32> = 512..=(1 << 24) - 1;
const COUNTS: RangeInclusive<u32> = 1..=65_535;
const SECONDS: RangeInclusive<u32> = 0..=3600;

/// What a login has agreed on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Parameters {
    /// `HeaderDigest` and `DataDigest`.
    pub digests: Digests,
    /// `InitialR2T`: whether every Data-Out must be asked for.
    pub initial_r2t: bool,
    /// `ImmediateData`: whether a command's PDU may carry data.
    pub immediate_data: bool,
    /// The initiator's `MaxRecvDataSegmentLength`.
    pub segment_bytes: u32,
    /// `FirstBurstLength`.
    pub first_burst_bytes: u32,
    /// `MaxBurstLength`.
    pub burst_bytes: u32,
    /// `MaxOutstandingR2T`, for each task.
    pub open_r2ts: u32,
}

impl Default for Parameters {
    /// The standard's values for keys that are not negotiated.
    fn default() -> Self {
        Self {
            digests: Digests::NONE,
            initial_r2t: true,
            immediate_data: true,
            segment_bytes: SEGMENT_BYTES_DEFAULT,
            first_burst_bytes: 64 * 1024,
            burst_bytes: 256 * 1024,
            open_r2ts: 1,
        }
    }
}

/// Takes an offer, notes the result and returns it. `None`: the offer is not acceptable, and nothing changes.
pub(crate) type Rule = fn(&mut Parameters, &str) -> Option<String>;

/// What a key is for.
#[derive(Clone, Copy)]
pub(crate) enum Key {
    /// Says who logs in, and where.
    Identity,
    /// A declaration that is only for people.
    Remark,
    /// Belongs to authentication.
    Security,
    /// `MaxRecvDataSegmentLength`, which each side declares for itself.
    SegmentLength,
    /// Negotiated in every login.
    General(Rule),
    /// Negotiated in the login of a normal session, and irrelevant for discovery.
    Normal(Rule),
    SendTargets,
    /// Obsolete (13.25), or only for targets to send.
    Unwanted,
    Unknown,
}

impl Key {
    pub(crate) fn of(name: &str) -> Self {
        match name {
            INITIATOR_NAME | TARGET_NAME | SESSION_TYPE => Self::Identity,
            "InitiatorAlias" | "X#NodeArchitecture" => Self::Remark,
            AUTH_METHOD | CHAP_ALGORITHM | CHAP_IDENTIFIER | CHAP_CHALLENGE | CHAP_NAME | CHAP_RESPONSE => {
                Self::Security
            }
            SEGMENT_LENGTH => Self::SegmentLength,
            "SendTargets" => Self::SendTargets,
            "HeaderDigest" => Self::General(|agreed, offer| digest(&mut agreed.digests.header, offer)),
            "DataDigest" => Self::General(|agreed, offer| digest(&mut agreed.digests.data, offer)),
            "DefaultTime2Wait" => Self::General(|_, offer| Some(within(offer, SECONDS)?.to_string())),
            "DefaultTime2Retain" => Self::General(|_, offer| lesser(offer, SECONDS, 0)),
            "ErrorRecoveryLevel" => Self::General(|_, offer| lesser(offer, 0..=2, 0)),
            "IFMarker" | "OFMarker" => Self::General(|_, offer| boolean(offer).map(|_| "No".into())),
            "MaxConnections" => Self::Normal(|_, offer| lesser(offer, COUNTS, 1)),
            "InitialR2T" => Self::Normal(|agreed, offer| as_offered(&mut agreed.initial_r2t, offer)),
            "ImmediateData" => Self::Normal(|agreed, offer| as_offered(&mut agreed.immediate_data, offer)),
            MAX_BURST_LENGTH => Self::Normal(burst),
            "FirstBurstLength" => Self::Normal(first_burst),
            "MaxOutstandingR2T" => Self::Normal(open_r2ts),
            "DataPDUInOrder" | "DataSequenceInOrder" => {
                Self::Normal(|_, offer| boolean(offer).map(|_| "Yes".into()))
            }
            "iSCSIProtocolLevel" => Self::Normal(|_, offer| lesser(offer, 0..=31, 1)),
            "TaskReporting" => Self::Normal(|_, offer| first_of(offer, &["RFC3720"]).map(Into::into)),
            "IFMarkInt" | "OFMarkInt" | "TargetAlias" | TARGET_ADDRESS | TARGET_PORTAL_GROUP_TAG => {
                Self::Unwanted
            }
            _ => Self::Unknown,
        }
    }
}

/// The value of `MaxRecvDataSegmentLength`, if it is valid.
pub(crate) fn segment_bytes(declared: &str) -> Option<u32> {
    within(declared, LENGTHS)
}

/// The initiator's first choice among the supported values (6.2.1).
pub(crate) fn first_of<'a>(offer: &'a str, supported: &[&str]) -> Option<&'a str> {
    offer.split(',').find(|value| supported.contains(value))
}

fn within(offer: &str, valid: RangeInclusive<u32>) -> Option<u32> {
    number(offer).filter(|number| valid.contains(number))
}

fn lesser(offer: &str, valid: RangeInclusive<u32>, own: u32) -> Option<String> {
    Some(within(offer, valid)?.min(own).to_string())
}

fn as_offered(agreed: &mut bool, offer: &str) -> Option<String> {
    *agreed = boolean(offer)?;
    Some(offer.into())
}

fn digest(agreed: &mut bool, offer: &str) -> Option<String> {
    let choice = first_of(offer, &["None", "CRC32C"])?;
    *agreed = choice != "None";
    Some(choice.into())
}

/// The first burst is never longer than the others (13.14).
fn burst(agreed: &mut Parameters, offer: &str) -> Option<String> {
    agreed.burst_bytes = within(offer, LENGTHS)?.min(BURST_BYTES_MAX);
    agreed.first_burst_bytes = agreed.first_burst_bytes.min(agreed.burst_bytes);
    Some(agreed.burst_bytes.to_string())
}

fn first_burst(agreed: &mut Parameters, offer: &str) -> Option<String> {
    agreed.first_burst_bytes = within(offer, LENGTHS)?.min(FIRST_BURST_BYTES_MAX).min(agreed.burst_bytes);
    Some(agreed.first_burst_bytes.to_string())
}

fn open_r2ts(agreed: &mut Parameters, offer: &str) -> Option<String> {
    agreed.open_r2ts = within(offer, COUNTS)?.min(OPEN_R2TS_MAX);
    Some(agreed.open_r2ts.to_string())
}
