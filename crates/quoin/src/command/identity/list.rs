//! `quoin identity list`.

use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::view::{Report, table, words};
use quoin_api::v1::{Identities, ListIdentitiesRequest};
use quoin_types::hex;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Serialize)]
struct Row {
    principal: String,
    state: &'static str,
    ca: Option<String>,
    joined: Option<String>,
}

pub(super) async fn run(client: &Client) -> Result<Report, Failure> {
    let Identities { trust, members, missing, .. } =
        client.ask(Cluster::list_identities, ListIdentitiesRequest {}).await?;
    let trust = trust.unwrap_or_default();
    let without = |principal, state| Row { principal, state, ca: None, joined: None };
    let missing = missing.into_iter().map(|principal| without(principal, "missing"));
    let revoked = trust.revoked.keys().map(|principal| without(principal.clone(), "revoked"));
    let joined = members.into_iter().map(|member| Row {
        principal: member.principal,
        state: "joined",
        ca: Some(hex::encode(&member.issuer)).filter(|id| !id.is_empty()),
        joined: words::time(member.joined_unix_ms),
    });
    // One that has joined again is no longer revoked.
    let rows: BTreeMap<_, _> =
        missing.chain(revoked).chain(joined).map(|row| (row.principal.clone(), row)).collect();
    let cells = |row: &Row| {
        let ca = row.ca.as_deref().map_or("-", short).to_owned();
        vec![
            row.principal.clone(),
            row.state.to_owned(),
            ca,
            row.joined.clone().unwrap_or_else(|| "-".to_owned()),
        ]
    };
    let table = table::table(
        &["MEMBER", "STATE", "CA", "JOINED"],
        rows.values().map(cells).collect(),
        0,
        "nobody has joined",
    );
    let authorities: Vec<String> =
        trust.authorities.iter().map(|authority| hex::encode(&authority.id)).collect();
    let named = match authorities.as_slice() {
        [] => "has no CA".to_owned(),
        [only] => format!("its CA is {}", short(only)),
        [old, .., new] => format!(
            "its CA {} is being replaced by {}; `quoin identity rotate-ca` continues",
            short(old),
            short(new)
        ),
    };
    let security = words::security(trust.required);
    let json = serde_json::json!({ "security": security, "cas": authorities, "members": rows.values().collect::<Vec<_>>() });
    Ok(Report::new(format!("{table}\nthe cluster is {security}, and {named}\n"), json))
}

/// Enough of a CA's id to tell it from the others.
pub(super) fn short(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}
