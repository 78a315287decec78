//! `quoin volume import`. `quoin_import` compares and copies.

use super::create::{SettingFlags, until_ready};
use super::{as_asked, lookup, resize};
use crate::client::{Client, Cluster};
use crate::command::attach::GatewayFlag;
use crate::command::wait::{Progress, while_pending};
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::Report;
use clap::Args;
use quoin_api::v1::{BeginImportRequest, CreateVolumeRequest, FinishImportRequest, Volume};
use quoin_import::{Error, Format, Pass, Source, Tally};
use quoin_load_shell::Export;
use quoin_types::{KeyName, import_name};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a server, or the creation of copies, may keep the import waiting.
const PATIENCE: Duration = Duration::from_secs(120);
const SHOW_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// A block device, a raw file, nbd://HOST[:PORT]/NAME or nbd+unix:///NAME?socket=PATH. It is only read
    source: PathBuf,
    /// The volume to create, or the one that an earlier pass has created
    volume: String,
    /// Make this the last pass: nothing may use the source. Afterwards clients can open the volume, and no import can
    #[arg(long = "final")]
    is_final: bool,
    /// Encrypt the volume, with the key of this name at the gateways
    #[arg(long, value_name = "KEY")]
    encrypt: Option<KeyName>,
    #[command(flatten)]
    settings: SettingFlags,
    #[command(flatten)]
    gateway: GatewayFlag,
}

pub(crate) async fn run(client: &Client, args: ImportArgs) -> Result<Report, Failure> {
    let (start, gateway) = (Instant::now(), args.gateway.address()?);
    let failure = |error: Error| failure(&args, &gateway, error);
    let source = Source::open(&args.source, args.is_final, PATIENCE).map_err(failure)?;
    let wanted =
        args.settings.request(&args.volume, Some(Size(source.size_bytes())), args.encrypt.as_ref())?;
    let message = format!("preparing the copies of {}", args.volume);
    let (volume, pass) = Progress::spinner(client.output).during(message, begin(client, wanted)).await?;

    let export = Export::new(&gateway, &import_name::of_pass(&volume.name, pass), PATIENCE);
    let export = export.map_err(|error| failure(Error::Gateway(error)))?;
    let Tally { read, changed, .. } = match copy(client, source, export, &volume).await {
        Ok(tally) => tally,
        Err(Error::Gateway(_)) if is_overtaken(client, &volume, pass).await => {
            return Err(Failure::failed(format!(
                "another import into {} has begun, which ends this one",
                volume.name
            )));
        }
        Err(error) => return Err(failure(error)),
    };
    if args.is_final {
        let request = FinishImportRequest { volume: Some(volume.reference()), pass };
        client.ask(Cluster::finish_import, request).await?;
    }

    let (from, name, time) = (args.source.display().to_string(), &volume.name, start.elapsed());
    let figures = format!("read {}, changed {}, in {:.1} s", Size(read), Size(changed), time.as_secs_f64());
    let text = match args.is_final {
        true => format!("imported {from} into {name}: {figures}\nClients can open {name} now.\n"),
        false => format!(
            "copied {from} to {name}: {figures}\n\
             No client can open {name} yet. Stop what uses the source, and repeat this with --final.\n"
        ),
    };
    let json = serde_json::json!({
        "volume": name,
        "source": from,
        "pass": pass,
        "final": args.is_final,
        "size_bytes": volume.size_bytes,
        "read_bytes": read,
        "changed_bytes": changed,
        "took_ms": time.as_millis() as u64,
    });
    Ok(Report::new(text, json))
}

/// Returns the volume, when it is ready and large enough, and the number of this pass.
async fn begin(client: &Client, wanted: CreateVolumeRequest) -> Result<(Volume, u64), Failure> {
    let (name, size_bytes) = (wanted.name.clone(), wanted.size_bytes);
    if let Some(volume) = lookup::find(client, &name).await?.filter(|volume| volume.import.is_some()) {
        as_asked::check_settings(&volume, &wanted)?;
    }
    let request = BeginImportRequest { volume: Some(wanted) };
    let begun = while_pending(async || client.ask(Cluster::begin_import, request.clone()).await).await?;
    let mut volume = until_ready(client, &name, Instant::now(), PATIENCE).await?;
    let pass = begun.import.filter(|_| volume.id == begun.id).map(|import| import.pass);
    let pass =
        pass.ok_or_else(|| Failure::failed(format!("somebody else has changed volume {name} meanwhile")))?;
    if volume.size_bytes < size_bytes {
        volume = resize::grow(client, &name, size_bytes, PATIENCE).await?;
    }
    Ok((volume, pass))
}

async fn copy(client: &Client, source: Source, export: Export, volume: &Volume) -> Result<Tally, Error> {
    let pass = Arc::new(Pass::new(source, export, volume.cluster_id.clone(), volume.id));
    let running = Arc::clone(&pass);
    let mut running = tokio::task::spawn_blocking(move || running.run());
    let mut bar = Progress::new(client.output, "{bar:30} {percent:>3} %, {msg}, {eta} left");
    loop {
        if let Ok(ended) = tokio::time::timeout(SHOW_EVERY, &mut running).await {
            return ended.expect("a pass does not panic").map(|()| pass.tally());
        }
        let Tally { position, read, changed } = pass.tally();
        bar.show(position, volume.size_bytes, format!("{} read, {} changed", Size(read), Size(changed)));
    }
}

async fn is_overtaken(client: &Client, volume: &Volume, pass: u64) -> bool {
    lookup::get_again(client, volume)
        .await
        .is_ok_and(|now| now.import.is_none_or(|import| import.pass != pass))
}

fn failure(args: &ImportArgs, gateway: &str, error: Error) -> Failure {
    let path = args.source.to_string_lossy();
    let word = shlex::try_quote(&path).unwrap_or_default();
    let message = format!("cannot import {}: {error}", path.escape_debug());
    let at_gateway = format!("cannot write {} through the gateway at {gateway}: {error}", args.volume);
    match error {
        Error::File(error) if error.kind() == ErrorKind::NotFound => Failure::not_found(message),
        Error::File(_) | Error::Empty => Failure::failed(message),
        Error::Server(quoin_load_shell::Error::Invalid(why)) => Failure::bad_usage(why),
        Error::Server(_) => Failure::unavailable(message),
        Error::NoDisk => Failure::bad_usage(message).hint("a source is a block device, a raw file or an NBD address"),
        Error::NotRaw(Format::Packed(_)) => Failure::bad_usage(message).hint("unpack it first"),
        Error::NotRaw(Format::Image(format)) => Failure::bad_usage(message).hint(format!(
            "serve it with `qemu-nbd --read-only --fork --format {format} --socket /tmp/source.sock {word}`, \
             and import 'nbd+unix:///?socket=/tmp/source.sock'"
        )),
        Error::InUse | Error::Changed => Failure::failed(message)
            .hint("unmount it, or stop whatever writes to it, and repeat the command; without --final it may be in use"),
        Error::Gateway(_) => Failure::unavailable(at_gateway)
            .hint("check `quoin status` and --gateway, and repeat the command; it writes only what is still missing"),
        Error::OtherVolume => Failure::failed(at_gateway).hint("name a gateway of this cluster with --gateway"),
    }
}
