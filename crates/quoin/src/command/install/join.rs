//! `quoin join`.

use super::host::Host;
use super::membership::{self, Standing};
use super::record::Record;
use super::roles::{self, Place};
use super::settings::Managers;
use super::{MachineArgs, StepArgs, paste, ports};
use crate::common_args::Output;
use crate::failure::Failure;
use crate::files::cannot;
use crate::options::membership::{is_token, not_a_file};
use clap::Args;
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
    /// Do not run a cluster manager here, even if the token allows one
    #[arg(long)]
    no_manager: bool,
    /// Only run a cluster manager, as the third machine beside two servers. New volumes then get two copies, of which one may continue alone
    #[arg(long, conflicts_with_all = ["no_manager", "mover", "zone"])]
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
    let (record, mut place) = enter(&host, &args).await?;
    if let Some(number) = place.manager {
        if args.no_manager {
            return Err(Failure::bad_usage(format!("this machine has already joined as manager {number}"))
                .hint("leave out --no-manager, or start over after `quoin leave`"));
        }
        roles::add_manager(&host, &record, number, &place.managers).await?;
        place.managers.insert(number, record.manager_address());
    }
    if record.is_witness {
        return finish_witness(host, &record, &place).await;
    }
    roles::start_gateway(&host, &record, &place.managers).await?;
    roles::update_managers(&host, &place.managers)?;
    let Record { name, address, .. } = &record;
    let mut text = match place.manager {
        Some(number) => format!("{name} runs cluster manager {number} and a gateway, at {address}.\n"),
        None => format!(
            "{name} runs a gateway, at {address}.\nRoot can mount volumes here. To create or change them, use a manager's \
             machine, or `quoin login`.\n"
        ),
    };
    if args.machine.mover {
        text += &roles::set_up_mover(&host, &record, &place.managers).await?;
    }
    text += roles::warn_of_few(place.managers.len());
    if record.disks.is_empty() {
        text += "Next, run `quoin disk add DEVICE` for each disk here. After a reinstall, add --reuse to keep the data.\n";
    }
    finish(host, &record, &place, text).await
}

async fn finish(host: Host, record: &Record, place: &Place, text: String) -> Result<(), Failure> {
    let warnings = ports::check(&host, record).await;
    let text = text + ports::reminder(&warnings);
    let mut json = place.to_json(record);
    json["warnings"] = warnings.into();
    host.finish(&text, json)
}

async fn finish_witness(host: Host, record: &Record, place: &Place) -> Result<(), Failure> {
    let Record { name, address, .. } = record;
    let number = place.manager.ok_or_else(|| {
        Failure::failed("a witness needs a token that admits a cluster manager")
            .hint(format!("use one from `quoin token create --machine --name {name} --managers 1`"))
    })?;
    membership::settle_key(&host)?;
    roles::update_managers(&host, &place.managers)?;
    let text = format!(
        "{name} is a witness: it runs cluster manager {number}, at {address}, and stores no data.\n\
         With disks on two servers, new volumes get two copies.\n{RISK_OF_ONE_ALONE}\n{}",
        roles::warn_of_few(place.managers.len())
    );
    finish(host, record, place, text).await
}

/// Uses a token if the machine needs one or is given one.
async fn enter(host: &Host, args: &JoinArgs) -> Result<(Record, Place), Failure> {
    let known = Record::of_member()?;
    let mut standing = Standing::Outside;
    if let Some(record) = &known {
        record.check_same(&args.machine)?;
        check_same_kind(record, args)?;
        standing = membership::standing(host, record).await?;
    }
    let token = match (&args.token_file, standing) {
        // A token that is piped in must not be ignored, because it may be for another cluster.
        (None, Standing::Joined) if io::stdin().is_terminal() => None,
        (file, _) => read_token(file.as_deref())?,
    };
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
        Some(path) => read_file(path)?.to_vec(),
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
    quoin_input::read_stream(stdin, quoin_input::TEXT_BYTES_MAX).map(|text| text.to_vec())
}
