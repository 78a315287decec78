//! The CA of a secure dev cluster, and its members' identities. It signs those itself, so that they need no tokens.

use crate::client::{Client, Cluster};
use crate::command::token;
use crate::common_args::{ClientArgs, Output};
use crate::data_dir::make_private;
use crate::dev_cluster::layout::Layout;
use crate::dev_cluster::member::{Member, Role};
use crate::dev_cluster::state::State;
use crate::failure::Failure;
use crate::secrets::close_output;
use quoin_api::v1::{CreateTokenRequest, ListIdentitiesRequest};
use quoin_identity::{Authority, IdentityFile, Trust, write_private};
use quoin_types::identity::{self, Certified, Principal};
use std::time::Duration;

const INVITE_WITHIN: Duration = Duration::from_secs(3);
const TOKEN_LIFETIME_MS: u64 = 3_600_000;

/// Closes the cluster's directory to other users, and creates whatever is missing.
pub(super) fn prepare(layout: &Layout, state: &State) -> Result<(), Failure> {
    // Some filesystems have no modes.
    if let Err(error) = make_private(layout.dir(), false) {
        eprintln!("warning: other users may be able to read {}: {error}", layout.dir().display());
    }
    // The output has a link to the console.
    close_output();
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

/// A client with the rights of an admin.
pub(super) fn client(layout: &Layout, state: &State) -> Result<Client, Failure> {
    let manager = Some(state.manager_addresses().join(","));
    let identity = state.secure.then(|| layout.ca().display().to_string());
    Client::new(&ClientArgs { manager, identity, output: Output::Table })
}

/// Gives a gateway a token if it is revoked, as after `quoin gateway forget`.
pub(super) async fn invite_gateway(
    client: &Client,
    layout: &Layout,
    state: &State,
    gateway: Member,
) -> Result<(), Failure> {
    if !state.secure {
        return Ok(());
    }
    let name = gateway.name();
    let principal = Principal::new(identity::Role::Gateway, &name).to_string();
    let listed = client.ask(Cluster::list_identities, ListIdentitiesRequest {}).await?;
    let was_revoked = listed.trust.is_some_and(|trust| trust.revoked.contains_key(&principal));
    if was_revoked && listed.members.iter().all(|member| member.principal != principal) {
        let terms = CreateTokenRequest {
            roles: vec![identity::Role::Gateway.to_string()],
            name,
            uses: 1,
            lifetime_ms: TOKEN_LIFETIME_MS,
            ..Default::default()
        };
        let (token, _) = token::issue(client, terms).await?;
        write_private(&layout.join_token(gateway), token.to_text().as_bytes(), true)?;
    }
    Ok(())
}

/// Does that if `process`, which has just been started, is a gateway.
pub(super) async fn invite_started(layout: &Layout, process: &str) -> Result<(), Failure> {
    let Ok(gateway @ Member { role: Role::Gateway, .. }) = process.parse::<Member>() else { return Ok(()) };
    let Some(state) = State::load(layout.dir())? else { return Ok(()) };
    let client = client(layout, &state)?;
    // A process can also be started while the managers are down. If it stays revoked, `quoin status` says so.
    let _ = tokio::time::timeout(INVITE_WITHIN, invite_gateway(&client, layout, &state, gateway)).await;
    Ok(())
}
