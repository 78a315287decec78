//! A volume's publications, whether it is shared or not, and from managers of any version.

use crate::v1::{Publication, Queued, Volume};
use std::time::Duration;

impl Queued {
    /// How often a gateway asks for its turn while its view has no news.
    pub const ASK_EVERY: Duration = Duration::from_millis(250);
}

impl Volume {
    /// All publications, including those that are withdrawn.
    pub fn all_publications(&self) -> &[Publication] {
        if self.publications.is_empty() { self.publication.as_slice() } else { &self.publications }
    }

    /// A gateway's publication, even if it is withdrawn.
    pub fn publication_of(&self, gateway: &str) -> Option<&Publication> {
        self.all_publications().iter().find(|known| known.gateway == gateway)
    }

    /// Whether a gateway has a publication that is not withdrawn.
    pub fn is_published_to(&self, gateway: &str) -> bool {
        self.publication_of(gateway).is_some_and(|known| !known.withdrawn)
    }

    /// The gateway that has the volume for clients. If the volume is shared, it is that gateway's turn.
    pub fn holder(&self) -> Option<&str> {
        self.attachment.as_ref().filter(|at| !at.steward).map(|at| at.gateway.as_str())
    }

    /// For a shared volume, the first epoch of a gateway's run, or the next epoch if it has none. A client of that
    /// gateway that was told an earlier epoch must not continue (rule T6).
    pub fn run_since(&self, gateway: &str) -> u64 {
        let since = self.publication_of(gateway).map(|known| known.unbroken_since);
        since.filter(|since| *since > 0).unwrap_or(self.epoch.saturating_add(1))
    }
}
