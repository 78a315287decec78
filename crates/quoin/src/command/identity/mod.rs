//! `quoin identity`.

mod list;
mod next_ca;
mod revoke;
mod rotate;

use super::answer;
use super::wait::wait_until;
use crate::client::{Client, Cluster};
use crate::common_args::WithClient;
use crate::failure::Failure;
use crate::view::{Report, words};
use clap::Subcommand;
use quoin_api::v1::RequireIdentitiesRequest;
use quoin_identity::{Authority, write_private};
use quoin_rpc::Refusal;
use quoin_types::hex;
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Write a new CA, for the managers' setting `ca`
    Init {
        /// The file to create
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// List the members, those who have not joined yet, and those who are revoked
    List,
    /// Shut a member out, until it joins again with a new token
    Revoke(revoke::RevokeArgs),
    /// Close an open cluster: refuse everybody without a certificate
    Require {
        /// Open it again
        #[arg(long)]
        off: bool,
        /// Even if members have not joined, and will be shut out
        #[arg(long, conflicts_with = "off")]
        force: bool,
    },
    /// Replace the CA with a new one, and remove the old key from the managers. Can be interrupted and repeated
    RotateCa {
        /// Do not wait for members that are absent; they will have to join again
        #[arg(long)]
        force: bool,
    },
}

pub(crate) fn run(WithClient { client, command }: WithClient<Command>) -> Result<(), Failure> {
    if let Command::Init { to } = &command {
        return init(to)?.print(client.output);
    }
    answer(&client, async |client| {
        client.insist_on_tls()?;
        match command {
            Command::Init { .. } | Command::List => list::run(client).await,
            Command::Revoke(args) => revoke::run(client, args).await,
            Command::Require { off, force } => require(client, !off, force).await,
            Command::RotateCa { force } => rotate::run(client, force).await,
        }
    })
}

fn init(path: &Path) -> Result<Report, Failure> {
    let (file, pem) = (path.display().to_string(), Authority::generate()?);
    if path.exists() {
        return Err(Failure::failed(format!("{file} already exists"))
            .hint("a cluster needs only one CA: copy that file to each manager"));
    }
    write_private(path, pem.as_bytes(), false)?;
    let text = format!(
        "wrote a CA to {file}\nCopy it to each manager, for the manager's user alone, and keep a backup. Whoever can read \
         it is an admin.\n"
    );
    Ok(Report::new(text, json!({ "file": file, "id": hex::encode(&Authority::load(path)?.id()) })))
}

async fn require(client: &Client, required: bool, force: bool) -> Result<Report, Failure> {
    wait_until(async || {
        match client.ask(Cluster::require_identities, RequireIdentitiesRequest { required, force }).await {
            Err(status) if Refusal::from(&status).code == "members_unknown" => Ok(None),
            answer => Ok(Some(answer?)),
        }
    })
    .await?;
    let text = match required {
        true => "the cluster is secure: everybody needs a certificate\n",
        false => "the cluster is open: anybody who can reach it may use it\n",
    };
    Ok(Report::new(text, json!({ "security": words::security(required) })))
}
