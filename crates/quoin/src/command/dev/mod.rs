//! `quoin dev`: a whole cluster on one machine, in which each role is a process that can be killed.

mod bring_up;
mod config_file;
mod console;
pub(crate) mod control;
mod leftovers;
mod listeners;
mod plan;
pub(crate) mod probe;
mod process;
mod repository;
mod respawn;
mod say;
mod secure;
mod shut_down;
mod signals;
mod supervisor;

use crate::client::DEV_DIR;
use crate::command::volume::size::{size_text, whole_blocks};
use crate::common_args::Output;
use crate::dev_cluster::iscsi;
use crate::dev_cluster::layout::{self, Layout};
use crate::dev_cluster::member::{RespawnRoles, Role};
use crate::dev_cluster::state::State;
use crate::failure::Failure;
use crate::options::gateway::check_access_file;
use crate::units::size::Size;
use crate::view::{Report, words};
use bring_up::{BringUp, Ready};
use clap::{Args, Subcommand};
use control::{Action, Request};
use quoin_types::Durability;
use say::Say;
use signals::Signals;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use supervisor::{Event, Supervisor};
use tokio::sync::mpsc;

/// The volume that every dev cluster has.
const VOLUME: &str = "vol1";
const SIZE_DEFAULT: Size = Size(4 << 30);

#[derive(Debug, Args)]
pub(crate) struct DevArgs {
    /// The cluster's directory
    #[arg(long, default_value = DEV_DIR, global = true)]
    dir: PathBuf,
    /// The output format, also for errors
    #[arg(long, value_enum, default_value_t, global = true)]
    output: Output,
    #[command(flatten)]
    run: RunArgs,
    #[command(subcommand)]
    command: Option<DevCommand>,
}

/// The properties of the cluster. What is not given stays as it was at the last start.
#[derive(Clone, PartialEq, Debug, Default, Args)]
struct RunArgs {
    /// How many storage nodes [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=64))]
    nodes: Option<u32>,
    /// How many cluster managers [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=7))]
    managers: Option<u32>,
    /// How many gateways; --nbd and --iscsi apply to the first [default: 1]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=16))]
    gateways: Option<u32>,
    /// Where NBD is served; port 0 chooses a free one [default: 127.0.0.1:10809]
    #[arg(long, value_name = "IP:PORT")]
    nbd: Option<SocketAddr>,
    #[command(flatten)]
    iscsi: iscsi::IscsiArgs,
    /// When writes to vol1 survive a power failure: after the client's next flush (`flush`), or at once (`write-through`) [default: flush]
    #[arg(long)]
    durability: Option<Durability>,
    /// The size of vol1, rounded up to whole blocks of 4 KiB [default: 4GiB]
    #[arg(long)]
    size: Option<Size>,
    /// Create the cluster with a CA, so that everybody needs a certificate
    #[arg(long)]
    secure: bool,
    /// Start afresh: remove the directory's data
    #[arg(long)]
    reset: bool,
    /// Which roles are restarted when they crash: a list, `all` or `none` [default: gateway,cluster-manager,mover]
    #[arg(long, value_name = "ROLES")]
    respawn: Option<RespawnRoles>,
    /// Give all processes of a role a setting for this run, for example gateway.busy_poll=0s; may be repeated
    #[arg(long, value_name = "ROLE.SETTING=VALUE")]
    set: Vec<config_file::Override>,
}

#[derive(Debug, Subcommand)]
enum DevCommand {
    /// Start a process of a running dev cluster
    Start(MemberArgs),
    /// Stop a process (SIGTERM); it stays down until it is started
    Stop(MemberArgs),
    /// Kill a process (SIGKILL), like a crash
    Kill(MemberArgs),
}

#[derive(Debug, Args)]
struct MemberArgs {
    /// <role>-<n>, for example storage-node-2
    process: String,
}

/// Runs a dev cluster, or acts on a running one.
pub(crate) async fn run(args: DevArgs) -> Result<(), Failure> {
    let as_json = args.output == Output::Json;
    let (action, member) = match args.command {
        None => return supervise(&args.dir, &args.run, Say::new(as_json)).await,
        Some(_) if args.run != RunArgs::default() => {
            return Err(Failure::bad_usage(
                "start, stop and kill do not accept the options of `quoin dev` itself",
            )
            .hint("leave them out; --dir and --output may stay"));
        }
        Some(DevCommand::Start(args)) => (Action::Start, args.process),
        Some(DevCommand::Stop(args)) => (Action::Stop, args.process),
        Some(DevCommand::Kill(args)) => (Action::Kill, args.process),
    };
    let layout = Layout::existing(&args.dir)?;
    let (message, pid) = control::ask(&layout, &Request { action, member: member.clone() }).await?;
    if action == Action::Start {
        secure::invite_started(&layout, &member).await?;
    }
    let json = serde_json::json!({ "process": member, "action": action, "message": message, "pid": pid });
    Report::new(format!("{message}\n"), json).print(args.output)
}

/// Runs a cluster until a signal.
async fn supervise(dir: &Path, args: &RunArgs, say: Say) -> Result<(), Failure> {
    let requested = args.size.unwrap_or(SIZE_DEFAULT);
    let size = whole_blocks(requested)?;
    let signals = Signals::listen()?;
    let layout = Layout::prepare(dir)?;
    let _lock = layout.take()?;
    leftovers::stop(&layout, &say).await?;
    let state = prepare(&layout, args)?;
    if let Err(failure) = repository::create(&layout).await {
        say.progress(&format!("note: there is no repository for backups: {}", failure.message));
    }

    let (events, mut received) = mpsc::unbounded_channel();
    control::serve(&layout, events.clone())?;
    let respawn = args.respawn.clone().unwrap_or_else(RespawnRoles::usual);
    announce_start(&layout, &state, say);
    if size != requested {
        say.progress(&format!("--size is {}", size_text(requested, size)));
    }
    let bring_up = BringUp::new(&layout, state.clone(), size, args.size.is_some(), say)?;
    let link = console::start(&layout, &state, say, signals.stop.clone()).await?;
    let mut supervisor = Supervisor::new(layout, state, respawn, say, events);
    let mut outcome = supervisor.start_all();
    if outcome.is_ok() {
        outcome = serve(&mut supervisor, &mut received, &bring_up, &signals, &link).await;
    }
    if outcome.is_ok() {
        say.progress("stopping");
    }
    let left = supervisor.shut_down(&signals.hurry).await;
    outcome?;
    if let Some(member) = left.first() {
        return Err(Failure::failed(format!("{member} could not be stopped")));
    }
    if signals.hurry.is_cancelled() {
        return Err(Failure::failed("interrupted again, so the remaining processes were killed"));
    }
    say.progress("stopped");
    Ok(())
}

/// Handles events until a signal, or until the cluster fails to come up.
async fn serve(
    supervisor: &mut Supervisor,
    received: &mut mpsc::UnboundedReceiver<Event>,
    bring_up: &BringUp,
    signals: &Signals,
    console: &str,
) -> Result<(), Failure> {
    let coming_up = bring_up.run();
    tokio::pin!(coming_up);
    let mut is_up = false;
    loop {
        tokio::select! {
            () = signals.stop.cancelled() => return Ok(()),
            Some(event) = received.recv() => supervisor.handle(event)?,
            ready = &mut coming_up, if !is_up => {
                is_up = true;
                supervisor.is_up();
                supervisor.announce_ready(&ready?, console);
            }
        }
    }
}

/// Decides the cluster's state, and writes it down with every process's configuration.
fn prepare(layout: &Layout, args: &RunArgs) -> Result<State, Failure> {
    if args.reset {
        layout.reset()?;
    }
    let former = State::load(layout.dir())?;
    if former.is_none() && !layout::is_empty(&layout.data_dir())? {
        let dir = layout.dir().display();
        return Err(Failure::failed(format!("{dir} holds data, but its cluster.json is missing"))
            .hint("--reset removes the data and starts afresh"));
    }
    let mut state = plan::plan(args, former.as_ref())?;
    state.supervisor_pid = Some(std::process::id());
    layout.make_dirs()?;
    config_file::write_all(layout, &state, &args.set)?;
    if state.secure {
        secure::prepare(layout, &state)?;
    }
    check_access_file(state.portal.access_file(layout).as_deref())?;
    state.save(&layout.state())?;
    Ok(state)
}

fn announce_start(layout: &Layout, state: &State, say: Say) {
    let managers =
        words::count(state.of(Role::ClusterManager).count(), "cluster manager", "cluster managers");
    let nodes = words::count(state.of(Role::StorageNode).count(), "storage node", "storage nodes");
    let gateways = match state.of(Role::Gateway).count() {
        1 => "a gateway".to_owned(),
        count => format!("{count} gateways"),
    };
    say.progress(&format!(
        "starting {managers}, {nodes}, {gateways} and a mover in {}",
        layout.dir().display()
    ));
}

impl RespawnRoles {
    fn usual() -> Self {
        "gateway,cluster-manager,mover".parse().expect("these are roles")
    }
}

impl Supervisor {
    /// Says that the cluster is ready, and suggests commands to try.
    fn announce_ready(&self, ready: &Ready, console: &str) {
        let Ready { volume, holder } = ready;
        let uri = self.state.uri();
        let program = program();
        let is_default = std::fs::canonicalize(DEV_DIR).is_ok_and(|dir| dir == self.layout.dir());
        let dir = if is_default { String::new() } else { format!(" --dir {}", self.layout.dir().display()) };
        let mut managers = match is_default {
            true => String::new(),
            false => format!(" --manager {}", self.state.manager_addresses().join(",")),
        };
        if self.state.secure && !is_default {
            managers.push_str(&format!(" --identity {}", self.layout.ca().display()));
        }
        let writes = (volume.size_bytes / 65536).clamp(1, 16384);
        let fill = format!("qemu-img bench -w -f raw -t none -s 65536 -d 16 -c {writes} {uri}");
        let unix_uri = self.layout.nbd_socket(1).map(|socket| unix_uri(&self.state.volume, &socket));
        let iscsi_uri = self.state.portal.uri(volume);
        let mut commands = vec![
            ("fill it", fill),
            ("kill a storage node meanwhile", format!("{program} dev kill storage-node-{holder}{dir}")),
            ("look at the status", format!("{program} status{managers}")),
        ];
        commands
            .extend(iscsi_uri.iter().map(|uri| ("open it through iSCSI", format!("qemu-img info {uri}"))));
        self.say.ready(uri, unix_uri.as_deref(), iscsi_uri.as_deref(), console, &commands);
    }
}

/// The URI of an export behind a Unix socket, as the NBD project defines it.
pub(crate) fn unix_uri(export: &str, socket: &Path) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte);
    let path = socket.as_os_str().as_encoded_bytes().iter().map(|byte| match is_plain(*byte) {
        true => char::from(*byte).to_string(),
        false => format!("%{byte:02X}"),
    });
    format!("nbd+unix:///{export}?socket={}", path.collect::<String>())
}

/// How the user can call this program again: by its relative path if it is below the current directory.
fn program() -> String {
    let Ok(path) = std::env::current_exe() else { return "quoin".to_owned() };
    let here = std::env::current_dir().unwrap_or_default();
    match path.strip_prefix(&here) {
        Ok(relative) => format!("./{}", relative.display()),
        Err(_) => path.display().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sockets_path_survives_its_uri() {
        let uri = unix_uri("vol1", Path::new("/tmp/a b&c/run/nbd.sock"));
        assert_eq!(uri, "nbd+unix:///vol1?socket=/tmp/a%20b%26c/run/nbd.sock");
    }
}
