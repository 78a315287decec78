//! Whether this machine sends the alerts that others could send, too. It asks every manager for a claim.

use crate::Ledger;
use quoin_api::v1::{AlertNote, ClaimAlertsReply};

/// The replies of the managers that have answered, in an order that is the same on all machines.
#[derive(Debug)]
pub struct Turn(pub Vec<ClaimAlertsReply>);

impl Turn {
    /// The first manager decides. Without one every machine sends, because twice is better than never.
    pub fn is_for(&self, sender: &str) -> bool {
        self.0.first().is_none_or(|reply| reply.sender == sender)
    }

    /// Learns what other machines have sent.
    pub fn update(&self, ledger: &mut Ledger) {
        for note in self.0.iter().filter_map(|reply| reply.note.as_ref()) {
            if note.version > ledger.version {
                // A note that cannot be read costs a repeated alert.
                *ledger = serde_json::from_slice(&note.content).unwrap_or_default();
                ledger.version = note.version;
            }
        }
    }
}

impl From<&Ledger> for AlertNote {
    fn from(ledger: &Ledger) -> Self {
        Self { version: ledger.version, content: serde_json::to_vec(ledger).expect("a ledger has no maps") }
    }
}
