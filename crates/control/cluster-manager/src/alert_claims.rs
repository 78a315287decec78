//! Which machine sends the alerts, so that the others need not. This decides nothing about what is sent.
//!
//! Each manager keeps the claims in its own memory, because alerts matter most while there is no leader. If managers
//! disagree or forget, an alert is at worst sent twice.

use crate::refused::Refused;
use quoin_api::v1::{AlertNote, ClaimAlertsReply, ClaimAlertsRequest};
use quoin_types::Moment;
use std::collections::BTreeMap;
use std::time::Duration;

/// Machines repeat their claims every minute, so one outlasts a late run.
const CLAIM_LASTS: Duration = Duration::from_secs(110);
const TOPICS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 256;
const NOTE_BYTES_MAX: usize = 512 << 10;

/// The claims that one manager has heard of, by topic.
#[derive(Debug, Default)]
pub struct AlertClaims(BTreeMap<String, Claim>);

#[derive(Debug, Default)]
struct Claim {
    /// Empty after a release.
    sender: String,
    renewed: Moment,
    note: AlertNote,
}

impl AlertClaims {
    /// Grants, renews or releases a claim, unless another machine has it.
    pub fn answer(&mut self, request: ClaimAlertsRequest, now: Moment) -> Result<ClaimAlertsReply, Refused> {
        let ClaimAlertsRequest { topic, sender, release, note } = request;
        let note = note.unwrap_or_default();
        if topic.len().max(sender.len()) > NAME_BYTES_MAX || note.content.len() > NOTE_BYTES_MAX {
            return Err(Refused::invalid("a topic or sender has at most 256 bytes, and a note 512 KiB"));
        }
        if self.0.len() >= TOPICS_MAX && !self.0.contains_key(&topic) {
            let oldest = self.0.values().map(|claim| claim.renewed).min();
            self.0.retain(|_, claim| Some(claim.renewed) != oldest);
        }
        let claim = self.0.entry(topic).or_default();
        if claim.sender.is_empty() || claim.sender == sender || now.since(claim.renewed) >= CLAIM_LASTS {
            claim.sender = if release { String::new() } else { sender };
            claim.renewed = now;
        }
        if note.version > claim.note.version {
            claim.note = note;
        }
        Ok(ClaimAlertsReply { sender: claim.sender.clone(), note: Some(claim.note.clone()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by(sender: &str) -> ClaimAlertsRequest {
        ClaimAlertsRequest { sender: sender.into(), ..Default::default() }
    }

    fn at(seconds: u64) -> Moment {
        Moment::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn a_claim_lasts_until_its_machine_falls_silent_or_releases_it() {
        let mut claims = AlertClaims::default();
        let release = |sender| ClaimAlertsRequest { release: true, ..by(sender) };
        for (seconds, request, sender) in [
            (0, by("a"), "a"),
            (60, by("a"), "a"),
            (61, release("b"), "a"),
            (62, ClaimAlertsRequest { topic: "chat".into(), ..by("b") }, "b"),
            (169, by("b"), "a"),
            (170, by("b"), "b"),
            (171, release("b"), ""),
            (172, by("c"), "c"),
        ] {
            assert_eq!(claims.answer(request, at(seconds)).unwrap().sender, sender, "at {seconds} s");
        }
    }

    #[test]
    fn the_newest_note_is_kept_whoever_brings_it() {
        let mut claims = AlertClaims::default();
        for (sender, version, newest) in [("a", 2, 2), ("b", 5, 5), ("a", 3, 5)] {
            let request =
                ClaimAlertsRequest { note: Some(AlertNote { version, content: Vec::new() }), ..by(sender) };
            assert_eq!(claims.answer(request, at(0)).unwrap().note.unwrap().version, newest);
        }
    }

    #[test]
    fn memory_is_bounded() {
        let mut claims = AlertClaims::default();
        for number in 0..100 {
            claims.answer(ClaimAlertsRequest { topic: number.to_string(), ..by("a") }, at(number)).unwrap();
        }
        assert_eq!(claims.0.len(), TOPICS_MAX);
        let note = Some(AlertNote { version: 1, content: vec![0; NOTE_BYTES_MAX + 1] });
        assert!(claims.answer(ClaimAlertsRequest { note, ..by("a") }, at(100)).is_err());
    }
}
