//! `quoin token`.

use super::answer;
use crate::cli::WithClient;
use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::units::duration::{Period, human};
use crate::view::{Report, table, words};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use quoin_api::v1::{CreateTokenRequest, DeleteTokenRequest, Identities, JoinToken, ListIdentitiesRequest};
use quoin_identity::Token;
use quoin_types::identity::Role;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print a new token. Save it in a file, for `join` or `quoin login`
    Create(CreateArgs),
    /// List the tokens that can still be used
    List,
    /// Delete a token. Those who have joined with it stay
    Delete {
        /// Its id, as `quoin token list` shows it
        id: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// The role that may join with it, or several, such as storage-node,gateway
    #[arg(long, value_parser = roles(), value_delimiter = ',', required = true)]
    role: Vec<Role>,
    /// The only name that may join; if it is in use, its holder is replaced. Required for people [default: any new name]
    #[arg(long)]
    name: Option<String>,
    /// How many processes or people may join with it
    #[arg(long, value_name = "N", default_value_t = 1)]
    uses: u32,
    /// How long it can be used
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    expires: Period,
}

fn roles() -> impl TypedValueParser<Value = Role> {
    let roles = Role::ALL.into_iter().filter(|role| *role != Role::Manager);
    PossibleValuesParser::new(roles.map(Role::name)).try_map(|name| name.parse::<Role>())
}

pub(super) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    answer(&args.client, async |client| {
        client.insist_on_tls()?;
        match args.command {
            Command::Create(args) => create(client, args).await,
            Command::List => Ok(list(&client.ask(Cluster::list_identities, ListIdentitiesRequest {}).await?)),
            Command::Delete { id } => {
                client.ask(Cluster::delete_token, DeleteTokenRequest { id: id.clone() }).await?;
                Ok(Report::new(format!("deleted token {id}\n"), json!({ "id": id })))
            }
        }
    })
}

async fn create(client: &Client, args: CreateArgs) -> Result<Report, Failure> {
    if args.role.iter().any(|role| role.is_person()) && args.name.is_none() {
        return Err(
            Failure::bad_usage("a person's token needs a name").hint("add --name, such as --name alice")
        );
    }
    let mut token = Token::generate()?;
    let request = CreateTokenRequest {
        hash: token.hash(),
        roles: BTreeSet::from_iter(args.role).iter().map(Role::to_string).collect(),
        name: args.name.unwrap_or_default(),
        uses: args.uses,
        lifetime_ms: u64::try_from(args.expires.0.as_millis()).unwrap_or(u64::MAX),
    };
    let reply = client.ask(Cluster::create_token, request).await?;
    token.0.authorities = reply.authorities.into_iter().map(|authority| authority.certificate).collect();
    token.0.managers = reply.managers;
    let (text, mut json) = (token.to_text(), to_json(&reply.token.unwrap_or_default()));
    json["token"] = text.as_str().into();
    Ok(Report::new(format!("{}\n", *text), json))
}

fn list(all: &Identities) -> Report {
    let is_usable = |token: &&JoinToken| token.used < token.uses && token.expires_unix_ms > all.unix_ms;
    let row = |token: &JoinToken| {
        let name = if token.name.is_empty() { "(any)" } else { &token.name };
        let left = human(Duration::from_secs((token.expires_unix_ms - all.unix_ms).div_ceil(1000)));
        vec![
            token.id.clone(),
            token.roles.join(","),
            name.to_owned(),
            format!("{} of {}", token.used, token.uses),
            left,
        ]
    };
    let usable = || all.tokens.iter().filter(is_usable);
    let text = table::table(
        &["ID", "ROLES", "NAME", "USED", "EXPIRES IN"],
        usable().map(row).collect(),
        0,
        "there are no tokens",
    );
    Report::new(text, json!({ "tokens": usable().map(to_json).collect::<Vec<_>>() }))
}

fn to_json(token: &JoinToken) -> Value {
    json!({
        "id": token.id,
        "roles": token.roles,
        "name": Some(&token.name).filter(|name| !name.is_empty()),
        "uses": token.uses,
        "used": token.used,
        "expires": words::time(token.expires_unix_ms),
    })
}
