//! What the messages about identities mean.

use crate::v1;
use quoin_types::identity::{Principal, Role};
use std::collections::BTreeSet;
use std::fmt;

impl v1::Trust {
    /// Whether certificates from this CA count.
    pub fn has_authority(&self, id: &[u8]) -> bool {
        self.authorities.iter().any(|authority| authority.id == id)
    }

    /// Whether this CA was replaced, and must never count again.
    pub fn has_retired(&self, id: &[u8]) -> bool {
        self.retired.iter().any(|retired| retired == id)
    }

    /// The id of the CA that was added last; empty without any.
    pub fn newest(&self) -> &[u8] {
        self.authorities.last().map_or(&[], |authority| &authority.id)
    }

    /// Whether a principal's certificate with this serial number is revoked.
    pub fn is_revoked(&self, principal: &Principal, serial: u64) -> bool {
        !self.revoked.is_empty()
            && self.revoked.get(&principal.to_string()).is_some_and(|least| serial < *least)
    }
}

impl v1::Grant {
    /// The grant for the gateway that a volume is attached to, if it is.
    pub fn for_attachment(cluster_id: &[u8], volume: &v1::Volume) -> Option<Self> {
        let attachment = volume.attachment.as_ref()?;
        let replicas = volume.segments.iter().flat_map(|segment| &segment.replicas);
        let nodes: BTreeSet<u64> = replicas.map(|replica| replica.node).collect();
        Some(Self {
            nodes: nodes.into_iter().collect(),
            cluster_id: cluster_id.to_vec(),
            holder: Principal::new(Role::Gateway, &attachment.gateway).to_string(),
            volume: volume.id,
            epoch: attachment.epoch,
            steward: attachment.steward,
            snapshots: Vec::new(),
        })
    }

    /// The grant to read a snapshot, and those that it inherits from.
    pub fn for_location(holder: &Principal, location: &v1::Location) -> Self {
        let snapshots = location.levels.iter().map(|level| level.snapshot).collect();
        Self {
            cluster_id: location.cluster_id.clone(),
            holder: holder.to_string(),
            snapshots,
            ..Self::default()
        }
    }
}

/// Leaves out the secrets.
impl fmt::Debug for v1::JoinRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinRequest")
            .field("role", &self.role)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// Leaves out the keys.
impl fmt::Debug for v1::AuthorityFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthorityFiles").finish_non_exhaustive()
    }
}

/// Leaves out the key.
impl fmt::Debug for v1::HandAuthorityRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HandAuthorityRequest").finish_non_exhaustive()
    }
}

/// Leaves out the secret.
impl fmt::Debug for v1::TokenContent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenContent").field("managers", &self.managers).finish_non_exhaustive()
    }
}
