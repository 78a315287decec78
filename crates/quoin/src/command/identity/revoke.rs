//! `quoin identity revoke`. It warns, but never refuses: shutting out a thief matters more than availability.

use crate::client::{Client, Cluster};
use crate::command::confirm::{confirm, has_keyboard};
use crate::failure::Failure;
use crate::view::{Report, words};
use clap::Args;
use quoin_api::v1::{PlanRevocationRequest, RevokeIdentityRequest};
use serde_json::json;
use std::io::{self, IsTerminal};
use tonic::Code;

#[derive(Debug, Args)]
pub(crate) struct RevokeArgs {
    /// Its role and name, such as gateway/host-7
    #[arg(value_name = "ROLE/NAME")]
    principal: String,
    /// Even if it is not listed
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation if volumes depend on it
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(client: &Client, args: RevokeArgs) -> Result<Report, Failure> {
    let RevokeArgs { principal, force, yes } = args;
    let warnings = match client
        .ask(Cluster::plan_revocation, PlanRevocationRequest { principal: principal.clone() })
        .await
    {
        Ok(plan) => plan.warnings,
        // The revocation would be refused in the same way.
        Err(status)
            if matches!(
                status.code(),
                Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated
            ) =>
        {
            Vec::new()
        }
        Err(_) => vec![format!("the managers did not say what depends on {principal}")],
    };
    let warned: String = warnings.iter().flat_map(|warning| ["warning: ", warning.as_str(), "\n"]).collect();
    // A script that was started from a terminal, with its output in a file, must not wait at a question that nobody sees.
    let asks = !warnings.is_empty() && !yes && has_keyboard() && io::stderr().is_terminal();
    if asks {
        confirm(&format!("{warned}Revoke {principal}? [y/N] "), "nothing was changed").await?;
    }
    let request = RevokeIdentityRequest { principal: principal.clone(), force };
    let is_secure =
        client.ask(Cluster::revoke_identity, request).await?.trust.is_some_and(|trust| trust.required);
    if !asks && !client.is_json() {
        eprint!("{warned}");
    }
    let mut text = format!("revoked {principal}\n");
    if !is_secure {
        text.push_str("the cluster is open, so that shuts nobody out until `quoin identity require`\n");
    }
    let security = words::security(is_secure);
    Ok(Report::new(text, json!({ "principal": principal, "security": security, "warnings": warnings })))
}
