//! `quoin backup setup`: a key, a repository, this machine's mover and a nightly policy.

mod directory;
mod policy;
mod repository;
mod table;

use super::host::Host;
use super::record::Record;
use super::roles::Place;
use super::service::Service;
use super::{StepArgs, membership, mover};
use crate::command::confirm::{confirm, has_keyboard};
use crate::common_args::{ClientArgs, Output};
use crate::failure::Failure;
use crate::files;
use crate::secrets::refuse_exposed;
use clap::Args;
use quoin_api::v1::ClusterStatus;
use quoin_backup_shell::Location;
use quoin_types::hex;
use repository::Made;
use serde_json::json;
use std::path::PathBuf;
use table::Table;

#[derive(Debug, Args)]
pub(crate) struct SetupArgs {
    /// Where the backups go: `s3://BUCKET/PREFIX`, or a directory. The bucket or directory must exist
    url: String,
    /// The repository's name in the cluster [default: main]
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
    /// The key of an existing repository, or one from `quoin key generate` [default: make one]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Confirm that you have a copy of the key outside the cluster
    #[arg(long)]
    key_is_copied: bool,
    /// The bucket's region
    #[arg(long)]
    region: Option<String>,
    /// The address of a server other than Amazon's
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// A file like ~/.aws/credentials, of which the mover gets a copy
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<PathBuf>,
    /// Any other setting of a repository, such as `instance_role=true` or `read_back_every=90d`
    #[arg(long, value_name = "SETTING=VALUE", value_parser = table::read_setting)]
    set: Vec<(String, toml::Value)>,
    /// Create no policy
    #[arg(long)]
    no_policy: bool,
    #[command(flatten)]
    steps: StepArgs,
}

pub(crate) async fn run(args: &SetupArgs, client: &ClientArgs) -> Result<(), Failure> {
    let host = Host::open(&args.steps, client.output)?;
    let mut record = Record::of_member()?.ok_or_else(membership::not_joined)?;
    if record.is_witness {
        return Err(
            Failure::bad_usage("this machine is a witness, and runs no mover").hint("use another machine")
        );
    }
    membership::check_same_cluster(client)?;
    refuse_exposed(&Vec::from_iter(args.key_file.iter().chain(&args.credentials_file).cloned()))?;
    let file = Service::Mover.file();
    let table = Table::choose(args, &files::read(&file)?.unwrap_or_default())?;
    let (name, status) = (&table.name, mover::status(&host).await?);
    if let Location::Directory(path) = &table.settings.location {
        let is_in_use =
            !table.is_new && status.repositories.iter().any(|one| one.name == *name && one.series > 0);
        directory::prepare(&host, name, path, is_in_use)?;
    }
    let made = repository::create(&host, args, &table, |id| check_name(name, id, &record, &status))?;

    mover::prepare(&host, &record, &Place::ask(&host, &record).await?.managers).await?;
    if table.is_new && host.step(format!("add repository {name} to {}", file.display())) {
        files::replace(&file, &format!("{}\n{}", files::read(&file)?.unwrap_or_default(), table.text()))?;
    }
    if let Some(trouble) = mover::start(&host, &record).await?.remove(name) {
        return Err(Failure::failed(format!("the mover runs, but {trouble}"))
            .hint("`journalctl -u quoin-mover` has its log; mend that, and repeat this command"));
    }
    let schedule = if args.no_policy {
        policy::Schedule::default()
    } else {
        policy::ensure(&host, name, client).await?
    };

    let (url, key) = (&table.settings.url, table.settings.key_file.display().to_string());
    let verb = if made.created { "was created" } else { "exists" };
    let text = format!(
        "Repository {name} at {url} {verb}, and this machine's mover has written and read a test object there.\n{}",
        schedule.text
    );
    if !host.is_dry_run && !record.copied_keys.contains(&made.id) {
        insist_on_copy(args, &made, &text, &key, host.output).await?;
        record.copied_keys.insert(made.id.clone());
        record.save(&host)?;
    }
    let json = json!({
        "repository": name,
        "url": url,
        "id": Some(made.id).filter(|id| !id.is_empty()),
        "created": made.created,
        "key_file": key,
        "policy": schedule.policy,
    });
    host.finish(&format!("{text}Keep your copy of {key} safe.\n"), json)
}

/// Policies and commands know a repository by its name, so all movers must agree on that.
fn check_name(name: &str, id: &str, record: &Record, status: &ClusterStatus) -> Result<(), Failure> {
    for mover in status.movers.iter().filter(|mover| mover.online && mover.name != record.name) {
        let open = || mover.repositories.iter().filter(|one| !one.id.is_empty());
        let same = open().filter(|one| hex::encode(&one.id) == id).min_by_key(|one| one.name != name);
        match same {
            Some(same) if same.name != name => {
                return Err(Failure::bad_usage(format!(
                    "mover {} knows this repository as {}",
                    mover.name, same.name
                ))
                .hint(format!("add --repository {}", same.name)));
            }
            None if open().any(|one| one.name == name) => {
                return Err(Failure::bad_usage(format!(
                    "mover {} has another repository with the name {name}",
                    mover.name
                ))
                .hint("check the URL, or choose another name with --repository"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// This comes last, because backups whose key is only here are better than none.
async fn insist_on_copy(
    args: &SetupArgs,
    made: &Made,
    done: &str,
    key: &str,
    output: Output,
) -> Result<(), Failure> {
    let came_from_elsewhere = args.key_file.is_some() && !made.created && !made.had_key;
    // Nobody can have copied a key that this run has installed for the first time, unless they brought it.
    if came_from_elsewhere || (args.key_is_copied && (made.had_key || args.key_file.is_some())) {
        return Ok(());
    }
    let demand = format!(
        "{done}Now copy {key} to a place outside the cluster, such as a password manager. Without it, nobody can read the \
         backups once this machine is lost."
    );
    if output == Output::Table
        && has_keyboard()
        && confirm(&format!("\n{demand}\nHave you copied it? [y/N] "), "").await.is_ok()
    {
        return Ok(());
    }
    Err(Failure::failed(format!("the key is not copied yet\n{demand}"))
        .hint("then repeat this command with --key-is-copied"))
}
