//! Which key may come when during a login (6.2, 6.3). The answers are in `keys`, and authentication in `security`.

use super::refusal::Fault;
use super::request::{Caller, Stage};
use crate::keys::{self, Key, MAX_BURST_LENGTH, Parameters, SEGMENT_LENGTH};
use crate::limits::segment_bytes_max;
use crate::text::{self, IRRELEVANT, NOT_UNDERSTOOD, Pairs, REJECT};
use bytes::BytesMut;
use std::collections::BTreeSet;

/// The keys of one login.
#[derive(Default)]
pub(super) struct Negotiation {
    pub(super) agreed: Parameters,
    /// The known keys that have come.
    seen: BTreeSet<String>,
    has_declared: bool,
}

impl Negotiation {
    /// Checks all keys of a request, and answers those that do not belong to authentication.
    pub(super) fn answer(
        &mut self,
        caller: &Caller,
        stage: Stage,
        pairs: &Pairs,
        out: &mut BytesMut,
    ) -> Result<(), Fault> {
        // The answer to FirstBurstLength depends on MaxBurstLength, which may follow it.
        let is_first = |(name, _): &(&str, &str)| *name == MAX_BURST_LENGTH;
        for (name, value) in pairs.iter().filter(is_first).chain(pairs.iter().filter(|pair| !is_first(pair)))
        {
            let key = Key::of(name);
            self.check(stage, key, name, value)?;
            match key {
                Key::Identity if !caller.agrees_with(name, value) => {
                    return Err(Fault::malformed("a name or the type of session changes"));
                }
                Key::Identity | Key::Remark | Key::Security => {}
                Key::SegmentLength => {
                    let invalid = Fault::malformed("MaxRecvDataSegmentLength is invalid");
                    self.agreed.segment_bytes = keys::segment_bytes(value).ok_or(invalid)?;
                }
                Key::Normal(_) if caller.target.is_none() => text::put(out, name, IRRELEVANT),
                Key::General(rule) | Key::Normal(rule) => {
                    text::put(out, name, rule(&mut self.agreed, value).as_deref().unwrap_or(REJECT));
                }
                Key::SendTargets | Key::Unwanted => text::put(out, name, REJECT),
                Key::Unknown => text::put(out, name, NOT_UNDERSTOOD),
            }
        }
        if stage == Stage::Operational && !std::mem::replace(&mut self.has_declared, true) {
            text::put(out, SEGMENT_LENGTH, segment_bytes_max(caller.target.as_deref()));
        }
        Ok(())
    }

    fn check(&mut self, stage: Stage, key: Key, name: &str, value: &str) -> Result<(), Fault> {
        // Operational keys do not belong in the security stage either, but answering them there does no harm.
        if matches!(key, Key::Identity | Key::Remark | Key::SendTargets | Key::Unwanted | Key::Unknown) {
            Ok(())
        } else if matches!(key, Key::Security) && stage != Stage::Security {
            Err(Fault::malformed("a key of the authentication comes after its stage"))
        } else if !self.seen.insert(name.into()) {
            Err(Fault::malformed("a key comes twice"))
        } else if [REJECT, IRRELEVANT, NOT_UNDERSTOOD].contains(&value) {
            Err(Fault::malformed("a key has an answer, but there was no offer"))
        } else {
            Ok(())
        }
    }
}
