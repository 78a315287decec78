//! The CA of a secure dev cluster, and its members' identities. It signs those itself, so that they need no tokens.

use super::layout::Layout;
use super::member::Role;
use super::state::State;
use crate::failure::Failure;
use quoin_identity::{Authority, IdentityFile, Trust, write_private};
use quoin_types::identity::{self, Certified, Principal};

/// Creates whatever is missing.
pub(super) fn prepare(layout: &Layout, state: &State) -> Result<(), Failure> {
    if !layout.ca().exists() {
        write_private(&layout.ca(), Authority::generate()?.as_bytes(), false)?;
    }
    let authority = Authority::load(&layout.ca())?;
    for member in &state.members {
        let (path, role) = (layout.identity(member.member()), member.role);
        let role = match role {
            Role::ClusterManager => continue,
            _ if path.exists() => continue,
            Role::StorageNode => identity::Role::StorageNode,
            Role::Gateway => identity::Role::Gateway,
            Role::Mover => identity::Role::Mover,
        };
        let mut file = IdentityFile::generate()?;
        let (principal, public_key) = (Principal::new(role, &member.name), file.key.public().to_vec());
        file.certificate = Some(authority.sign(&Certified { principal, serial: 1, public_key })?);
        file.notes.trust = Some(Trust::of([authority.to_message().certificate])?.message().clone());
        file.save(&path)?;
    }
    Ok(())
}
