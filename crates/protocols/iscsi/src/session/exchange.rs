//! Text requests after the login (6.4, 11.10, 11.11), above all `SendTargets` (appendix C). Both the request and the
//! response may take several PDUs.

use super::{Event, Reject, Session, Target, Wanted};
use crate::keys::{self, Key, TARGET_ADDRESS, TARGET_NAME};
use crate::names::{self, PORTAL_GROUP_TAG};
use crate::pdu::{Header, NO_TAG, Sink, field, flag, opcode};
use crate::text::{self, Collector, NOT_UNDERSTOOD, REJECT};
use bytes::BytesMut;

/// One negotiation. A connection has one at a time.
#[derive(Default)]
pub(super) struct Exchange {
    tag: u32,
    transfer_tag: u32,
    collector: Collector,
    /// Answers that are not in a response yet.
    answers: BytesMut,
    /// Whether the initiator has no more to say.
    is_final: bool,
    has_asked_for_targets: bool,
    awaits_targets: bool,
    /// A new `MaxRecvDataSegmentLength`, which counts once the negotiation is complete.
    segment_bytes: Option<u32>,
}

impl Session {
    /// Answers [`Event::SendTargets`].
    pub fn send_targets(&mut self, targets: &[Target], sink: &mut impl Sink) {
        let Some(mut exchange) = self.exchange.take_if(|exchange| exchange.awaits_targets) else { return };
        exchange.awaits_targets = false;
        for Target { name, addresses } in targets {
            text::put(&mut exchange.answers, TARGET_NAME, name);
            for address in addresses {
                text::put(
                    &mut exchange.answers,
                    TARGET_ADDRESS,
                    format_args!("{address},{PORTAL_GROUP_TAG}"),
                );
            }
        }
        self.send_text(exchange, sink);
    }

    pub(super) fn text(&mut self, request: &Header, data: &[u8], sink: &mut impl Sink) -> Result<(), Reject> {
        let mut exchange = self.exchange_of(request)?;
        exchange.is_final = request.has(flag::FINAL);
        if !exchange.answers.is_empty() && (!data.is_empty() || request.has(flag::CONTINUE)) {
            return Err(Reject::Protocol);
        }
        if !exchange.collector.add(data) {
            return Err(Reject::OutOfResources);
        }
        if !request.has(flag::CONTINUE)
            && let Some(wanted) = exchange.answer(self.target.as_deref())?
        {
            self.exchange = Some(Exchange { awaits_targets: true, ..exchange });
            self.events.push_back(Event::SendTargets(wanted));
        } else {
            self.send_text(exchange, sink);
        }
        Ok(())
    }

    /// Takes the negotiation that a request continues. One without a transfer tag starts over (11.10.4).
    fn exchange_of(&mut self, request: &Header) -> Result<Exchange, Reject> {
        if self.exchange.as_ref().is_some_and(|exchange| exchange.awaits_targets) {
            return Err(Reject::OutOfResources);
        }
        let (tag, transfer_tag) = (request.tag(), request.get(field::TRANSFER_TAG));
        if transfer_tag == NO_TAG {
            self.exchange = None;
            return Ok(Exchange { tag, transfer_tag: self.transfer_tags.take(1), ..Exchange::default() });
        }
        self.exchange
            .take_if(|open| (open.tag, open.transfer_tag) == (tag, transfer_tag))
            .ok_or(Reject::InvalidField)
    }

    fn send_text(&mut self, mut exchange: Exchange, sink: &mut impl Sink) {
        let segment =
            exchange.answers.split_to(exchange.answers.len().min(self.agreed.segment_bytes as usize));
        let (flags, transfer_tag) = match (exchange.answers.is_empty(), exchange.is_final) {
            (true, true) => (flag::FINAL, NO_TAG),
            (true, false) => (0, exchange.transfer_tag),
            (false, _) => (flag::CONTINUE, exchange.transfer_tag),
        };
        let header = Header::new(opcode::TEXT_RESPONSE, flags, exchange.tag);
        self.send_status(header.with(field::TRANSFER_TAG, transfer_tag), &segment, sink);
        if flags != flag::FINAL {
            self.exchange = Some(exchange);
        } else if let Some(bytes) = exchange.segment_bytes {
            self.agreed.segment_bytes = bytes;
        }
    }
}

impl Exchange {
    /// Answers the keys that were collected, and returns the targets that are to be listed after them.
    fn answer(&mut self, own_target: Option<&str>) -> Result<Option<Wanted>, Reject> {
        let mut wanted = None;
        for (name, value) in self.collector.take().ok_or(Reject::Protocol)?.iter() {
            match Key::of(name) {
                Key::SendTargets if !self.has_asked_for_targets => {
                    self.has_asked_for_targets = true;
                    match (own_target, value) {
                        (None, "") | (Some(_), "All") => text::put(&mut self.answers, name, REJECT),
                        (None, "All") => wanted = Some(Wanted::All),
                        (Some(own), "") => wanted = Some(Wanted::Named(own.into())),
                        (own, target) => {
                            let may_know = |target: &String| own.is_none_or(|own| own == target);
                            wanted = names::normalize(target).filter(may_know).map(Wanted::Named);
                        }
                    }
                }
                Key::SegmentLength if self.segment_bytes.is_none() => {
                    self.segment_bytes = Some(keys::segment_bytes(value).ok_or(Reject::Protocol)?);
                }
                // No key may come twice in a negotiation (6.4).
                Key::SendTargets | Key::SegmentLength => return Err(Reject::Protocol),
                Key::Remark => {}
                Key::Unknown => text::put(&mut self.answers, name, NOT_UNDERSTOOD),
                Key::Identity | Key::Security | Key::General(_) | Key::Normal(_) | Key::Unwanted => {
                    text::put(&mut self.answers, name, REJECT);
                }
            }
        }
        Ok(wanted)
    }
}
