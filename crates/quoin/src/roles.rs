//! Runs the roles: logging, a runtime, the signals that end them, and the role's own `run`.

use crate::data_dir::make_private;
use crate::failure::Failure;
use crate::options::Logging;
use crate::options::gateway::check_access_files;
use crate::options::manager::check_ca;
use crate::secrets::Secrets;
use quoin_gateway_shell::{ListenAddress, RunError};
use quoin_os::scheduling::Urgency;
use quoin_service::flusher;
use quoin_service::logging::LogFormat;
use quoin_service::shutdown::Replacement;
use std::error::Error;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tokio::runtime::Builder;
use tokio_util::sync::CancellationToken;

pub(crate) const UNEXPECTED_SOCKET_HINT: &str =
    "add it to `listen`, or take it out of quoin-gateway.socket with `systemctl edit`";

/// Runs a cluster manager until SIGTERM.
pub(crate) fn cluster_manager(config: quoin_manager_shell::Config, logging: &Logging) -> Result<(), Failure> {
    let name = format!("manager-{}", config.id);
    check_ca(&config)?;
    prepare("cluster-manager", &name, &config.data_dir, false, logging)?;
    let mut runtime = Builder::new_multi_thread();
    // One thread: two would wake each other for every message.
    runtime.worker_threads(1).thread_name("manager");
    run(runtime, config.secrets(), async |stop| quoin_manager_shell::run(config, stop).await)
}

/// Runs a storage node until SIGTERM. One thread owns its state and sockets, and starts those that wait for the disk.
pub(crate) fn storage_node(
    config: quoin_storage_node_shell::Config,
    logging: &Logging,
) -> Result<(), Failure> {
    prepare("storage-node", &config.name, &config.data_dir, false, logging)?;
    Urgency::Prompt.apply();
    run(Builder::new_current_thread(), config.secrets(), async |stop| {
        quoin_storage_node_shell::run(config, stop).await
    })
}

/// Runs a gateway until SIGTERM. It starts further threads as it gets volumes.
pub(crate) fn gateway(config: quoin_gateway_shell::Config, logging: &Logging) -> Result<(), Failure> {
    let sockets = quoin_os::inherited::listening_sockets()
        .map_err(|error| Failure::io("take the sockets that the gateway was started with", &error))?;
    check_access_files(&config)?;
    let is_inside = |address: &ListenAddress| matches!(address, ListenAddress::Unix(path) if path.starts_with(&config.data_dir));
    prepare("gateway", &config.id, &config.data_dir, config.listen.iter().any(is_inside), logging)?;
    if !config.iscsi.advertise.is_empty() && config.iscsi.access_file.is_none() {
        tracing::warn!("every iSCSI login is refused: there is no `iscsi_access_file`");
    }
    make_socket_dirs(&config.listen)?;
    if !sockets.is_empty() {
        warn_of_other_modes(&config);
    }
    Urgency::Prompt.apply();
    let mut is_misconfigured = false;
    let ran = run(Builder::new_current_thread(), config.secrets(), async |stop| {
        let ran = quoin_gateway_shell::run(config, sockets, stop).await;
        is_misconfigured = matches!(ran, Err(RunError::UnexpectedSocket(_)));
        ran
    });
    // With this exit code, systemd does not try again.
    ran.map_err(|failure| match is_misconfigured {
        true => Failure::bad_usage(failure.message).hint(UNEXPECTED_SOCKET_HINT),
        false => failure,
    })
}

/// Whoever has created a socket for the gateway has chosen its mode, too.
fn warn_of_other_modes(config: &quoin_gateway_shell::Config) {
    for address in &config.listen {
        if let ListenAddress::Unix(path) = address
            && let Ok(mode) = path.metadata().map(|file| file.permissions().mode() & 0o777)
            && mode != config.socket_mode
        {
            tracing::warn!(
                "{address} has the mode {mode:04o}: `socket_mode` does not override the socket unit's `SocketMode`"
            );
        }
    }
}

/// Runs a mover until SIGTERM. It starts a thread for each job.
pub(crate) fn mover(mut config: quoin_mover_shell::Config, logging: &Logging) -> Result<(), Failure> {
    start_logging("mover", &config.name, logging)?;
    // It has no directory in which to remember managers that have moved, but its machine's gateway has.
    let mut learned =
        crate::installed::learned(&crate::installed::dir(), &config.managers).unwrap_or_default();
    learned.retain(|address| !config.managers.contains(address));
    config.managers.extend(learned);
    // Writing back to a volume that is being restored reads from a mover.
    warn(become_flusher());
    let mut runtime = Builder::new_multi_thread();
    // Requests to repositories hash and encrypt whole packs, so they get other threads than the heartbeats.
    runtime.worker_threads(2).thread_name("mover");
    run(runtime, config.secrets(), async |stop| quoin_mover_shell::run(config, stop).await)
}

/// Runs the CSI controller plugin until SIGTERM.
pub(crate) fn csi_controller(
    config: quoin_csi::controller::Config,
    logging: &Logging,
) -> Result<(), Failure> {
    start_logging("csi-controller", &quoin_service::host::name(), logging)?;
    run(Builder::new_current_thread(), config.secrets(), async |stop| {
        quoin_csi::controller::run(config, stop).await
    })
}

/// Runs the CSI node plugin until SIGTERM.
pub(crate) fn csi_node(config: quoin_csi::node::Config, logging: &Logging) -> Result<(), Failure> {
    start_logging("csi-node", &config.name, logging)?;
    run(Builder::new_current_thread(), config.secrets(), async |stop| {
        quoin_csi::node::run(config, stop).await
    })
}

/// Serves the disks of this machine until SIGTERM.
pub(crate) fn attach_daemon(config: quoin_attach::daemon::Config, logging: &Logging) -> Result<(), Failure> {
    start_logging("attach-daemon", &quoin_service::host::name(), logging)?;
    warn(protect_relay());
    let ready = quoin_service::notify::ready;
    run(Builder::new_current_thread(), config.secrets(), async |stop| {
        let replacement = Replacement::listen();
        let is_announced = async move {
            stop.cancelled().await;
            replacement.is_announced().await
        };
        quoin_attach::daemon::run(config, is_announced, ready).await
    })
}

/// Runs the Kubernetes operator until SIGTERM.
pub(crate) fn operator(config: quoin_kubernetes::Config, logging: &Logging) -> Result<(), Failure> {
    start_logging("csi-operator", &quoin_service::host::name(), logging)?;
    run(Builder::new_current_thread(), config.secrets(), async |stop| {
        quoin_kubernetes::run(config, stop).await
    })
}

/// Creates the directories of Unix sockets. A service manager creates `/run/quoin`; without one, nobody else does.
fn make_socket_dirs(listen: &[ListenAddress]) -> Result<(), Failure> {
    for address in listen {
        let ListenAddress::Unix(path) = address else { continue };
        let Some(dir) = path.parent() else { continue };
        std::fs::create_dir_all(dir).map_err(|error| {
            let dir = dir.display();
            Failure::io(format_args!("create the directory {dir} for the socket of {address}"), &error).hint(format!(
                "create it as root for the user that runs this role, at each start of the machine if it is below /run \
                 (`install -d -o USER {dir}`), or leave the socket out of `listen`"
            ))
        })?;
    }
    Ok(())
}

/// Starts the log of a command that keeps running, and has no option `log`.
pub(crate) fn start_command_log(command: &str, name: &str, format: LogFormat) -> Result<(), Failure> {
    let started = quoin_service::logging::init(command, name, format, None);
    started.map_err(|error| Failure::bad_usage(format!("RUST_LOG: {error}")))
}

fn start_logging(role: &str, name: &str, logging: &Logging) -> Result<(), Failure> {
    quoin_service::logging::init(role, name, logging.format, logging.filter.as_deref()).map_err(|error| {
        Failure::bad_usage(format!("option `log` (or RUST_LOG): {error}"))
            .hint("write for example info, or info,quoin_store=debug")
    })?;
    for warning in &logging.warnings {
        tracing::warn!("{warning}");
    }
    Ok(())
}

/// For the processes that the kernel may wait for when it writes back to a volume. Call it before they have other threads.
/// Returns what to log if that fails.
pub(crate) fn become_flusher() -> Option<String> {
    let refused = flusher::become_one().err().map(|error| {
        format!("without CAP_SYS_RESOURCE, this process may stall when the page cache is full: {error}")
    });
    let kept = flusher::drop_capability().err();
    refused.or(kept.map(|error| format!("cannot give up CAP_SYS_RESOURCE: {error}")))
}

/// The same for a process that serves disks. It also asks to be killed last, because it may have no unit that says so.
pub(crate) fn protect_relay() -> Option<String> {
    // This needs the same capability, so the next step reports its lack.
    let _ = std::fs::write("/proc/self/oom_score_adj", "-900");
    become_flusher()
}

pub(crate) fn warn(warning: Option<String>) {
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }
}

/// Sets up logging, the protection for full memory, and the data directory.
fn prepare(
    role: &str,
    name: &str,
    data_dir: &Path,
    has_socket: bool,
    logging: &Logging,
) -> Result<(), Failure> {
    start_logging(role, name, logging)?;
    warn(become_flusher());
    std::fs::create_dir_all(data_dir).map_err(|error| {
        Failure::io(format_args!("create the data directory {}", data_dir.display()), &error)
            .hint("the user that runs this role must own `data_dir`")
    })?;
    // Some filesystems have no modes.
    let open = make_private(data_dir, has_socket).err();
    warn(open.map(|error| format!("other users may be able to read {}: {error}", data_dir.display())));
    Ok(())
}

/// Runs a role to its end and logs how it ended.
fn run<E: Error>(
    mut builder: Builder,
    secrets: Vec<PathBuf>,
    role: impl AsyncFnOnce(CancellationToken) -> Result<(), E>,
) -> Result<(), Failure> {
    quoin_os::resources::raise_open_files_max();
    let runtime = builder.enable_all().build().map_err(|error| Failure::io("start a runtime", &error))?;
    let result = quoin_service::runtime::block_on(&runtime, async {
        tokio::spawn(quoin_service::secrets::watch(secrets));
        role(quoin_service::shutdown::on_signal()).await
    });
    // Tasks that outlive the role (open streams of clients) must not delay the exit.
    runtime.shutdown_background();
    match result {
        Ok(()) => {
            tracing::info!("stopped");
            Ok(())
        }
        Err(error) => {
            let message = with_causes(&error);
            tracing::error!(error = message, "failed");
            Err(Failure::failed(message))
        }
    }
}

/// An error and its causes, each once.
fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let words = error.to_string();
        if !text.contains(&words) {
            text.push_str(": ");
            text.push_str(&words);
        }
        cause = error.source();
    }
    text
}
