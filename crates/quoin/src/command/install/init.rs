//! `quoin init`: founds a secure cluster with one manager, and then joins it like any other machine.

use super::host::Host;
use super::membership::{self, Standing};
use super::record::Record;
use super::roles::{self, Place};
use super::service::Service;
use super::settings::{self, CA_FILE, Managers};
use super::{MachineArgs, StepArgs, mover, ports};
use crate::client::Cluster;
use crate::command::token;
use crate::common_args::Output;
use crate::failure::Failure;
use crate::options::manager::ClusterName;
use crate::secrets::{close_output, refuse_exposed};
use clap::Args;
use quoin_api::v1::{CreateTokenRequest, DeleteTokenRequest};
use quoin_cluster::commands::MACHINE_ROLES;
use quoin_identity::{Authority, Token};
use std::path::Path;

/// For how many machines, and how long, the printed token works.
const TOKEN_USES: u32 = 10;
const TOKEN_HOURS: u64 = 4;
/// The lifetime of the token that this machine makes for itself.
const OWN_TOKEN_MS: u64 = 60_000;

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    machine: MachineArgs,
    /// How many of the first machines run a cluster manager, including this one
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=7))]
    managers: u32,
    /// The cluster's name [default: from the cluster's id]
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<ClusterName>,
    #[command(flatten)]
    steps: StepArgs,
    /// The output format, also for errors
    #[arg(long, value_enum, default_value_t)]
    output: Output,
}

pub(crate) async fn run(args: InitArgs) -> Result<(), Failure> {
    let host = Host::open(&args.steps, args.output)?;
    let mut record = begin(&args.machine)?;
    record.save(&host)?;
    found(&host, &record, args.cluster_name.as_ref()).await?;
    let place = join_own(&host, &record).await?;
    roles::start_gateway(&host, &record, &place.managers).await?;
    roles::update_managers(&host, &place.managers)?;
    let mut text =
        format!("{} runs a cluster manager and a gateway, at {}.\n", record.name, record.location());
    if args.machine.mover {
        text += &mover::set_up(&host, &record, &place.managers).await?;
    }
    let managers = args.managers.saturating_sub(u32::try_from(place.managers.len()).unwrap_or(u32::MAX));
    let token = invite(&host, &mut record, managers).await?.map(|token| token.to_text().as_str().to_owned());
    text += roles::warn_of_few(place.managers.len());
    text += &next_steps(token.as_deref().unwrap_or_default(), managers);
    if record.data_address.is_some() {
        text += "Give `quoin join` each machine's own --data-address, except on a witness.\n";
    }
    let warnings = ports::check_firewalld(&host);
    text += ports::reminder(&warnings);
    let mut json = place.to_json(&record);
    json["warnings"] = warnings.into();
    json["token"] = token.into();
    host.finish(&text, json)
}

fn begin(args: &MachineArgs) -> Result<Record, Failure> {
    match Record::of_member()? {
        Some(record) if record.is_founder => {
            record.check_same(args)?;
            record.check_same_addresses(args).map(|()| record)
        }
        Some(_) => Err(Failure::failed("this machine has already joined a cluster")
            .hint("`quoin token create --machine` makes a token for more machines, and `quoin leave` takes this one out")),
        // Everybody with a certificate of the former cluster would be a member of this one.
        None if Path::new(CA_FILE).exists() => Err(Failure::failed(format!("{CA_FILE} is the CA of another cluster"))
            .hint("if this machine no longer belongs to that one, move the file away")),
        None => Ok(Record { is_founder: true, ..Record::new(args, None)? }),
    }
}

/// The manager may found a cluster only until it has done so. Otherwise it would found a second one if its directory
/// were lost, because its file may name no other manager.
async fn found(host: &Host, record: &Record, name: Option<&ClusterName>) -> Result<(), Failure> {
    let service = Service::Manager;
    refuse_exposed(&[CA_FILE.into()])?;
    if !service.file().exists() {
        if Service::Gateway.file().exists() {
            return Err(Failure::failed(format!(
                "the cluster exists, but {} is gone",
                service.file().display()
            ))
            .hint("`quoin join` sets up this machine's roles again"));
        }
        if !Path::new(CA_FILE).exists() && host.step(format!("create the cluster's CA in {CA_FILE}")) {
            host.put_secret(Path::new(CA_FILE), Authority::generate()?.as_bytes())?;
        }
        let mut text = settings::manager(record, 1, &Managers::new(), &[CA_FILE.into()]);
        text.extend(name.map(|name| format!("cluster_name = \"{}\"\n", name.0)));
        service.configure(host, &settings::set(&text, "join_only", &false.into()))?;
    }
    service.start(host).await?;
    host.update(&service.file(), "join_only", &true.into())
}

async fn join_own(host: &Host, record: &Record) -> Result<Place, Failure> {
    let standing = membership::standing(host, record).await?;
    if standing != Standing::Joined {
        if !host.step(format!("join the cluster as {}, at {}", record.name, record.address)) {
            return Ok(Place { manager: Some(1), managers: [(1, record.manager_address())].into() });
        }
        let request = CreateTokenRequest { name: record.name.clone(), ..terms(1, 1, OWN_TOKEN_MS) };
        let client = membership::as_admin(host)?;
        // A new cluster takes a moment to raise its state to the format that has such tokens.
        let (token, _) = host.until(async || token::issue(&client, request.clone()).await).await?;
        membership::enroll(host, record, token, standing, true).await?;
    }
    Place::ask(host, record).await
}

/// Replaces the token of an earlier run, so that together they do not give the CA's key to more machines.
async fn invite(host: &Host, record: &mut Record, managers: u32) -> Result<Option<Token>, Failure> {
    if let Some(id) = record.token_id.clone()
        && host.step(format!("delete the former token, {id}"))
        && let Err(status) =
            host.ask(&membership::as_admin(host)?, Cluster::delete_token, DeleteTokenRequest { id }).await?
        && status.code() != tonic::Code::NotFound
    {
        return Err(status.into());
    }
    if !host.step("create a token for the next machines") {
        return Ok(None);
    }
    close_output();
    let request = terms(TOKEN_USES, managers, TOKEN_HOURS * 3_600_000);
    let (token, listed) = token::issue(&membership::as_admin(host)?, request).await?;
    record.token_id = Some(listed.id);
    record.save(host)?;
    Ok(Some(token))
}

fn terms(uses: u32, managers: u32, lifetime_ms: u64) -> CreateTokenRequest {
    let roles = MACHINE_ROLES.iter().map(ToString::to_string).collect();
    CreateTokenRequest { roles, uses, lifetime_ms, for_machines: true, managers, ..Default::default() }
}

fn next_steps(token: &str, managers: u32) -> String {
    let first = match managers {
        0 => String::new(),
        1 => " The first becomes a manager, with all rights.".to_owned(),
        _ => format!(" The first {managers} become managers, with all rights."),
    };
    format!(
        "\nNext, run `quoin join` on each other machine, and paste this token:\n\n{token}\n\n\
         Keep it secret: it admits {TOKEN_USES} machines within {TOKEN_HOURS} hours.{first}\n\
         Then run `quoin disk add DEVICE` on each machine with a disk.\n\
         If only two machines have disks, run `quoin join --witness` on the third.\n"
    )
}
