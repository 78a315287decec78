//! `quoin join`: makes this machine a member, or changes the addresses of one.

use super::host::Host;
use super::membership::{self, Standing};
use super::record::Record;
use super::roles::{self, Place};
use super::service::Service;
use super::settings::Managers;
use super::{MachineArgs, StepArgs, address, mover, paste, ports, renumber};
use crate::client::Cluster;
use crate::common_args::Output;
use crate::failure::Failure;
use crate::files::cannot;
use crate::options::membership::{is_token, not_a_file};
use crate::secrets::refuse_exposed;
use clap::Args;
use quoin_api::v1::GetStatusRequest;
use quoin_diagnosis::copies::RISK_OF_ONE_ALONE;
use quoin_identity::{Token, read_file};
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

const TOKEN_HINT: &str =
    "`quoin init` prints a token, and so does `quoin token create --machine` on a manager's machine";

#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// The file with the token, or - for standard input [default: ask on a terminal, or else read standard input]
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    machine: MachineArgs,
    /// Where the managers are now, for a machine that has joined and knows only their former addresses
    #[arg(long, value_name = "HOST,HOST,…", value_delimiter = ',', value_parser = address::read_manager)]
    managers_at: Vec<String>,
    /// Do not run a cluster manager here, even if the token allows one
    #[arg(long)]
    no_manager: bool,
    /// Only run a cluster manager, as the third machine beside two servers. New volumes then get two copies, of which one may continue alone
    #[arg(long, conflicts_with_all = ["no_manager", "mover", "zone", "data_address"])]
    witness: bool,
    #[command(flatten)]
    steps: StepArgs,
    /// The output format, also for errors
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    /// Catches a token, which the usual error would repeat
    #[arg(hide = true)]
    misplaced: Option<String>,
}

impl JoinArgs {
    /// Whether a token would have to be asked for.
    fn may_ask(&self) -> bool {
        self.token_file.is_none() && io::stdin().is_terminal()
    }
}

pub(crate) async fn run(args: JoinArgs) -> Result<(), Failure> {
    if args.misplaced.is_some() {
        return Err(Failure::bad_usage(
            "`quoin join` takes no token on its command line, which other users can see",
        )
        .hint(
            "run it alone and paste the token, or use --token-file; `quoin token delete` withdraws a token",
        ));
    }
    if args.token_file.as_ref().is_some_and(|path| is_token(&path.to_string_lossy())) {
        return Err(not_a_file("`--token-file`"));
    }
    let host = Host::open(&args.steps, args.output)?;
    // A token that is piped in must not be ignored, because it may be for another cluster.
    let token = if args.may_ask() { None } else { read_token(args.token_file.as_deref())? };
    let known = revisit(&host, &args, token.as_ref()).await?;
    if let Some(record) = known.as_ref().filter(|record| host.is_dry_run && record.change.is_some()) {
        // The managers may be out of reach until those steps are done.
        return host.finish("", Place { manager: None, managers: Managers::new() }.to_json(record));
    }
    let (mut record, mut place) = enter(&host, &args, known, token).await?;
    check_data_address(&host, &mut record).await?;
    if let Some(number) = place.manager {
        if args.no_manager {
            return Err(Failure::bad_usage(format!("this machine has already joined as manager {number}"))
                .hint("leave out --no-manager, or start over after `quoin leave`"));
        }
        roles::add_manager(&host, &record, number, &place.managers).await?;
        place.managers.insert(number, record.manager_address());
    }
    // Managers whose machines have not had their turn may still be listed at their former addresses.
    if args.managers_at.iter().all(|given| place.managers.values().any(|listed| listed == given)) {
        roles::update_managers(&host, &place.managers)?;
    }
    if record.is_witness {
        return finish_witness(host, &mut record, &place).await;
    }
    roles::start_gateway(&host, &record, &place.managers).await?;
    let name = &record.name;
    let address = record.location();
    let mut text = match place.manager {
        Some(number) => format!("{name} runs cluster manager {number} and a gateway, at {address}.\n"),
        None => format!(
            "{name} runs a gateway, at {address}.\nRoot can mount volumes here. To create or change them, use a manager's \
             machine, or `quoin login`.\n"
        ),
    };
    let has_moved = record.change.as_ref().is_some_and(|change| change.former_address != record.address);
    if has_moved && place.manager.is_some() && place.managers.len() == 1 {
        text +=
            &format!("Run `quoin join --managers-at {}` on every other machine.\n", record.manager_address());
    }
    if args.machine.mover {
        text += &mover::set_up(&host, &record, &place.managers).await?;
    }
    text += roles::warn_of_few(place.managers.len());
    if record.disks.is_empty() {
        text += "Next, run `quoin disk add DEVICE` for each disk here. After a reinstall, add --reuse to keep the data.\n";
    }
    finish(host, &mut record, &place, text).await
}

async fn finish(host: Host, record: &mut Record, place: &Place, text: String) -> Result<(), Failure> {
    let unchanged = renumber::confirm(&host, record).await?;
    let warnings = ports::check(&host, record).await;
    let text = text + ports::reminder(&warnings);
    let mut json = place.to_json(record);
    json["warnings"] = [unchanged, warnings].concat().into();
    host.finish(&text, json)
}

async fn finish_witness(host: Host, record: &mut Record, place: &Place) -> Result<(), Failure> {
    let Record { name, address, .. } = &*record;
    let number = place.manager.ok_or_else(|| {
        Failure::failed("a witness needs a token that admits a cluster manager")
            .hint(format!("use one from `quoin token create --machine --name {name} --managers 1`"))
    })?;
    membership::settle_key(&host)?;
    let text = format!(
        "{name} is a witness: it runs cluster manager {number}, at {address}, and stores no data.\n\
         With disks on two servers, new volumes get two copies.\n{RISK_OF_ONE_ALONE}\n{}",
        roles::warn_of_few(place.managers.len())
    );
    finish(host, record, place, text).await
}

/// The record of a machine that has been here before, after any change of its addresses.
async fn revisit(host: &Host, args: &JoinArgs, token: Option<&Token>) -> Result<Option<Record>, Failure> {
    let known = Record::of_member()?;
    let has_joined = known.is_some() && membership::own_identity()?.is_some();
    if !has_joined && !args.managers_at.is_empty() {
        return Err(Failure::bad_usage("--managers-at is only for a machine that has joined")
            .hint("leave it out: a new token names the managers"));
    }
    let Some(mut record) = known else { return Ok(None) };
    record.check_same(&args.machine)?;
    check_same_kind(&record, args)?;
    token.map_or(Ok(()), |token| check_cluster(&record, token))?;
    if has_joined {
        renumber::apply(host, &mut record, &args.machine, &args.managers_at).await?;
    } else {
        record.check_same_addresses(&args.machine)?;
    }
    Ok(Some(record))
}

/// Only a member may see the others' addresses, so this comes after the token is used, but before any role is set up.
async fn check_data_address(host: &Host, record: &mut Record) -> Result<(), Failure> {
    if record.data_address.is_none() || host.is_dry_run || Service::Gateway.file().exists() {
        return Ok(());
    }
    let request = GetStatusRequest { brief: true };
    let status = host.ask(&membership::as_machine(host)?, Cluster::get_status, request).await??;
    ports::check_not_taken(record.data_host(), record, &status).or_else(|refusal| {
        record.data_address = None;
        record.save(host).and(Err(refusal))
    })
}

/// Uses a token if the machine needs one or is given one.
async fn enter(
    host: &Host,
    args: &JoinArgs,
    known: Option<Record>,
    mut token: Option<Token>,
) -> Result<(Record, Place), Failure> {
    let mut standing = Standing::Outside;
    if let Some(record) = &known {
        standing = membership::standing(host, record).await?;
    }
    if args.may_ask() && standing != Standing::Joined {
        token = read_token(None)?;
    }
    let Some(token) = token else {
        let missing = || Failure::bad_usage("no token was given").hint(TOKEN_HINT);
        let record = known.filter(|_| standing == Standing::Joined).ok_or_else(missing)?;
        return Place::ask(host, &record).await.map(|place| (record, place));
    };
    let terms = token.0.terms.clone();
    let terms =
        terms.ok_or_else(|| Failure::bad_usage("this token is not for a whole machine").hint(TOKEN_HINT))?;
    let record = match known {
        Some(record) => check_cluster(&record, &token).map(|()| record)?,
        None => {
            let name = Some(terms.name.as_str()).filter(|name| !name.is_empty());
            Record { is_witness: args.witness, ..Record::new(&args.machine, name)? }
        }
    };
    let may_manage = terms.managers > 0 && !args.no_manager;
    let manager = if may_manage { ", and as a manager if the token still allows one" } else { "" };
    if host.step(format!("join the cluster as {}, at {}{manager}", record.name, record.address)) {
        membership::enroll(host, &record, token, standing, may_manage).await?;
    } else if standing != Standing::Joined {
        record.save(host)?;
        let managers: Managers = (1..).zip(token.0.managers).collect();
        return Ok((record, Place { manager: may_manage.then_some(managers.len() as u64 + 1), managers }));
    }
    Place::ask(host, &record).await.map(|place| (record, place))
}

fn check_same_kind(record: &Record, args: &JoinArgs) -> Result<(), Failure> {
    let message = match record.is_witness {
        true if args.machine.mover => "this machine is a witness, and runs no mover",
        true if args.machine.data_address.is_some() => "this machine is a witness, and needs no data address",
        false if args.witness => "this machine has joined without --witness",
        _ => return Ok(()),
    };
    Err(Failure::bad_usage(message).hint("to change that, start over after `quoin leave`"))
}

fn check_cluster(record: &Record, token: &Token) -> Result<(), Failure> {
    let is_same = match membership::own_identity()?.and_then(|file| file.notes.trust) {
        Some(trust) => trust.authorities.iter().any(|known| token.0.authorities.contains(&known.certificate)),
        None => !record.is_founder,
    };
    if is_same {
        return Ok(());
    }
    Err(Failure::failed(
        "this machine belongs to another cluster than the token, or has missed a change of its CA",
    )
    .hint("run `quoin leave` first; after a change of CA, or `quoin init` by mistake, with --local"))
}

/// `None` if the input is empty.
fn read_token(file: Option<&Path>) -> Result<Option<Token>, Failure> {
    let text = match file.filter(|path| *path != Path::new("-")) {
        Some(path) => {
            let text = read_file(path)?;
            refuse_exposed(&[path.to_owned()])?;
            text.as_bytes().to_vec()
        }
        None => read_input().map_err(cannot("read", Path::new("standard input")))?,
    };
    if text.trim_ascii().is_empty() {
        return Ok(None);
    }
    Token::parse(&text)
        .map(Some)
        .map_err(|error| Failure::bad_usage(format!("cannot use the input: {error}")).hint(TOKEN_HINT))
}

fn read_input() -> io::Result<Vec<u8>> {
    let stdin = io::stdin();
    if stdin.is_terminal() {
        return paste::ask(&stdin);
    }
    let bytes = quoin_input::read_stream(stdin, quoin_input::TEXT_BYTES_MAX)?;
    Ok(quoin_input::text(&bytes)?.as_bytes().to_vec())
}
