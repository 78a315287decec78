//! `quoin token`.

use super::answer;
use crate::client::{Client, Cluster};
use crate::common_args::WithClient;
use crate::failure::Failure;
use crate::secrets::close_output;
use crate::units::duration::{Period, human};
use crate::view::{Report, table, words};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use quoin_api::v1::{CreateTokenRequest, DeleteTokenRequest, Identities, JoinToken, ListIdentitiesRequest};
use quoin_cluster::commands::MACHINE_ROLES;
use quoin_identity::Token;
use quoin_types::identity::Role;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print a new token. It is for `quoin join`, `quoin login`, or the setting `join` of a role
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
    #[arg(long, value_parser = roles(), value_delimiter = ',', required_unless_present = "machine")]
    role: Vec<Role>,
    /// For `quoin join`: each use admits a machine with all its roles, unless --role names fewer
    #[arg(long)]
    machine: bool,
    /// How many of those machines become cluster managers. They get the CA's key, and with it all rights
    #[arg(long, value_name = "N", requires = "machine")]
    managers: Option<u32>,
    /// The only name that may join; if it is in use, its holder is replaced. Required for people [default: any new name]
    #[arg(long)]
    name: Option<String>,
    /// How many machines, processes or people may join with it [default: 1, or as many as --managers]
    #[arg(long, value_name = "N")]
    uses: Option<u32>,
    /// How long it can be used
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    expires: Period,
}

fn roles() -> impl TypedValueParser<Value = Role> {
    let roles = Role::ALL.into_iter().filter(|role| *role != Role::Manager);
    PossibleValuesParser::new(roles.map(Role::name)).try_map(|name| name.parse::<Role>())
}

pub(crate) fn run(args: WithClient<Command>) -> Result<(), Failure> {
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
    let roles = if args.role.is_empty() { MACHINE_ROLES.to_vec() } else { args.role };
    let managers = args.managers.unwrap_or(0);
    let request = CreateTokenRequest {
        hash: Vec::new(),
        roles: BTreeSet::from_iter(roles).iter().map(Role::to_string).collect(),
        name: args.name.unwrap_or_default(),
        uses: args.uses.unwrap_or(managers.max(1)),
        lifetime_ms: u64::try_from(args.expires.0.as_millis()).unwrap_or(u64::MAX),
        for_machines: args.machine,
        managers,
    };
    let (token, listed) = issue(client, request).await?;
    close_output();
    let text = token.to_text();
    let mut json = to_json(&listed);
    json["token"] = text.as_str().into();
    Ok(Report::new(format!("{}\n", *text), json))
}

/// Creates a token with a new secret. Returns it, and what the managers list about it.
pub(crate) async fn issue(client: &Client, terms: CreateTokenRequest) -> Result<(Token, JoinToken), Failure> {
    let mut token = Token::generate()?;
    let for_machines = terms.for_machines;
    let reply = client.ask(Cluster::create_token, CreateTokenRequest { hash: token.hash(), ..terms }).await?;
    let listed = reply.token.unwrap_or_default();
    token.0.authorities = reply.authorities.into_iter().map(|authority| authority.certificate).collect();
    token.0.managers = reply.managers;
    token.0.terms = for_machines.then(|| JoinToken {
        name: listed.name.clone(),
        managers: listed.managers,
        ..Default::default()
    });
    Ok((token, listed))
}

fn roles_of(token: &JoinToken) -> String {
    let roles = token.roles.join(",");
    match token.managers {
        _ if !token.for_machines => roles,
        0 => format!("machine: {roles}"),
        managers => format!("machine: {roles},manager ({} of {managers} used)", token.managers_used),
    }
}

fn list(all: &Identities) -> Report {
    let is_usable = |token: &&JoinToken| token.used < token.uses && token.expires_unix_ms > all.unix_ms;
    let row = |token: &JoinToken| {
        let name = if token.name.is_empty() { "(any)" } else { &token.name };
        let left = human(Duration::from_secs((token.expires_unix_ms - all.unix_ms).div_ceil(1000)));
        vec![
            token.id.clone(),
            roles_of(token),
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
        "for_machines": token.for_machines,
        "managers": token.managers,
        "managers_used": token.managers_used,
        "expires": words::time(token.expires_unix_ms),
    })
}
