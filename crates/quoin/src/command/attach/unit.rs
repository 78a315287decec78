//! A disk's process as a unit of systemd: `quoin-attach@`, or a transient copy that `quoin attach` creates.
//!
//! In a login session, the process would end with that session, and at shutdown before its filesystem is unmounted. A
//! unit also gets a new process after a crash, and can be restarted for an upgrade.

use super::background::Outcome;
use super::devices;
use super::disk::{self, AttachArgs};
use super::error::failure;
use crate::command::shutdown;
use crate::failure::Failure;
use crate::roles;
use crate::systemd::{self, systemctl};
use quoin_attach::device::{Attached, Places};
use quoin_attach::filesystem::system;
use quoin_attach::{Error, Session};
use quoin_service::notify;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const DISK_UNIT: &str = include_str!("../../../../../deploy/systemd/quoin-attach@.service");
const SHUTDOWN_UNIT: &str = include_str!("../../../../../deploy/systemd/quoin-shutdown.service");
/// How much of a volume's name goes into the name of its unit, which systemd limits to 255 bytes.
const NAME_CHARS_MAX: usize = 200;
/// How often to check whether another process still serves the disk.
const STANDBY_INTERVAL: Duration = Duration::from_millis(200);

/// Makes sure that this machine's disks are unmounted in time at its shutdown. Returns whether a unit can serve one.
pub(super) fn prepare() -> bool {
    if !systemd::is_running() || !rustix::process::geteuid().is_root() {
        return false;
    }
    // A unit could not reach a gateway that is only in the caller's network namespace.
    let network = |process: &str| fs::metadata(format!("/proc/{process}/ns/net")).map(|file| file.ino()).ok();
    let shares_network = network("self") == network("1");
    // It would otherwise wait for the units of all disks, which may be waiting for their volumes.
    if systemctl(&["start", "--job-mode=ignore-dependencies", shutdown::UNIT]).is_none()
        && shares_network
        && let Ok(program) = std::env::current_exe()
    {
        // The package is not installed. If this fails too, starting the disk's unit says why.
        let mut command = copy_of(SHUTDOWN_UNIT, shutdown::UNIT, &["ExecStart", "ExecStop"]);
        command.arg(format!("--property=ExecStop={program:?} {}", shutdown::COMMAND));
        let _ = command.arg("true").output();
    }
    shares_network
}

/// Creates a unit that runs `quoin attach` with these arguments, and waits until the disk is attached. Returns the disk,
/// or `None` after a warning that systemd has not run it.
pub(super) async fn start(volume: &str, arguments: &[String]) -> Result<Option<String>, Failure> {
    let program = std::env::current_exe().map_err(|error| Failure::io("find this program", &error))?;
    let path = Places::default().run.join(format!("{}.report", std::process::id()));
    let report =
        Request::create(&path).map_err(|error| Failure::io(format!("create {}", path.display()), &error))?;
    let name = free_name(volume);
    // It starts no gateway, because the disk's may be on another machine. If attaching fails, it is not tried again.
    let mut command = copy_of(
        DISK_UNIT,
        &name,
        &["Description", "Wants", "Environment", "EnvironmentFile", "ExecStartPre", "ExecStart", "Restart"],
    );
    command.args(["--property=Wants=modprobe@nbd.service", "--property=Restart=on-abnormal"]);
    command.arg(format!("--description=Quoin volume {volume} as a disk"));
    command.args(std::env::var("RUST_LOG").map(|filter| format!("--setenv=RUST_LOG={filter}")));
    command.arg(program).args(["attach", "--foreground", "--unit", &name, "--report-to"]).arg(&path);
    // systemd would take a `$` for a variable.
    command.args(arguments.iter().map(|argument| argument.replace('$', "$$")));
    let ran = tokio::process::Command::from(command).output().await;
    // The process has removed it, if it has run.
    let _ = fs::remove_file(&path);
    let outcome = Outcome::read(&io::read_to_string(report).unwrap_or_default());
    if outcome.is_none() {
        let why = ran
            .map_or_else(|error| error.to_string(), |ran| String::from_utf8_lossy(&ran.stderr).into_owned());
        eprintln!(
            "warning: systemd cannot serve the disk, so its process may end with this login: {}",
            why.trim()
        );
    }
    outcome.transpose()
}

/// `systemd-run` for a unit with the settings of a packaged one, except for those that are named.
fn copy_of(unit: &str, name: &str, except: &[&str]) -> Command {
    let mut command = system("systemd-run");
    command.args(["--quiet", "--collect", "--unit", name]);
    command.args(settings(unit, except).map(|setting| format!("--property={setting}")));
    command
}

fn settings<'a>(unit: &'a str, except: &'a [&str]) -> impl Iterator<Item = &'a str> {
    let lines = unit.lines().take_while(|line| *line != "[Install]").filter(|line| !line.starts_with('#'));
    lines.filter(|line| line.split_once('=').is_some_and(|(key, _)| !except.contains(&key)))
}

/// `systemctl try-restart 'quoin-attach*'` must find it. Two volumes may get the same name, and so may two commands.
fn free_name(volume: &str) -> String {
    let plain = |one: char| if one.is_ascii_alphanumeric() || "._:".contains(one) { one } else { '-' };
    let stem =
        format!("quoin-attach-volume@{}", String::from_iter(volume.chars().take(NAME_CHARS_MAX).map(plain)));
    let name = format!("{stem}.service");
    match systemctl(&["show", "--value", "--property=LoadState", &name]).as_deref().map(str::trim) {
        Some("not-found") => name,
        _ => format!("{stem}-{}.service", std::process::id()),
    }
}

/// The file in which the unit's first process reports its result. The command holds a lock on it while it waits.
struct Request(File);

impl Request {
    fn create(path: &Path) -> io::Result<File> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let file = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
        file.lock().map(|()| file)
    }

    /// `None` for the unit's later processes.
    fn take(path: &Path) -> Option<Self> {
        let request = Self(File::options().append(true).open(path).ok()?);
        fs::remove_file(path).ok()?;
        request.is_awaited().then_some(request)
    }

    fn is_awaited(&self) -> bool {
        matches!(self.0.try_lock_shared(), Err(TryLockError::WouldBlock))
    }
}

/// Runs as the process of the unit with this name.
pub(super) async fn serve(args: &AttachArgs, name: &str) -> Result<(), Failure> {
    let options = args.how.options(&args.volume)?;
    // With another address than before, only the usual way reaches the gateway.
    let can_resume = |disk: &Attached| disk.pid.is_some() || disk.backend.gateway == options.gateway;
    let (session, signal) =
        match (args.report_to.as_deref().and_then(Request::take), devices::of_volume(&args.volume)?) {
            (Some(request), _) => {
                let attached = disk::attach(args, &|| request.is_awaited()).await;
                // The command may have gone; the disk stays.
                let _ = (&request.0).write_all(Outcome::line(&attached).as_bytes());
                attached?
            }
            (None, Some(disk))
                if can_resume(&disk) && options.device.is_none_or(|device| device == disk.device) =>
            {
                let Some(resumed) = resume(args).await? else { return Ok(()) };
                resumed
            }
            (None, None) if args.report_to.is_some() => {
                // The disk that this unit was made for is gone.
                notify::ready();
                return Ok(());
            }
            (None, _) => disk::attach(args, &|| true).await?,
        };
    notify::ready();
    let (stop, hand_over) = (CancellationToken::new(), CancellationToken::new());
    tokio::spawn(tell_apart(signal, name.to_owned(), stop.clone(), hand_over.clone()));
    disk::serve(session, stop, hand_over).await
}

/// Takes over the disk, even while its gateway is away. Another process may be serving it, such as a daemon that was
/// restarted at the same time. Then this one stands by. `None` if the disk is gone, or after a signal.
async fn resume(args: &AttachArgs) -> Result<Option<(Session, CancellationToken)>, Failure> {
    disk::start_logging(args)?;
    roles::warn(roles::protect_relay());
    let signal = quoin_service::shutdown::on_signal();
    let is_served = || Places::default().server(&args.volume).is_some();
    while let Some(disk) = devices::of_volume(&args.volume)? {
        match Session::resume(&disk).await {
            Ok(session) => {
                tracing::info!(device = %disk.device, "took over");
                return Ok(Some((session.with_busy_poll(args.how.busy_poll.0), signal)));
            }
            Err(error @ Error::AttachedHere { .. }) => tracing::info!("{error}; standing by"),
            Err(error) => return Err(failure(&error)),
        }
        notify::ready();
        let released = quoin_service::poll::until(Duration::MAX, STANDBY_INTERVAL, || !is_served());
        if signal.run_until_cancelled(released).await.is_none() {
            break;
        }
    }
    notify::ready();
    Ok(None)
}

/// systemd sends the same signal for a stop and for a restart. A restart must keep even a disk that seems unused: QEMU,
/// for one, does not claim its disks.
async fn tell_apart(
    signal: CancellationToken,
    name: String,
    stop: CancellationToken,
    hand_over: CancellationToken,
) {
    signal.cancelled().await;
    let jobs = systemd::jobs().await.unwrap_or_default();
    let is_restart = jobs.iter().any(|job| job.unit == name && job.kind == "restart");
    if is_restart { hand_over.cancel() } else { stop.cancel() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_a_unit_has_its_settings_but_not_its_installation() {
        let copied: Vec<&str> = settings(DISK_UNIT, &["ExecStart"]).collect();
        assert!(copied.contains(&"KillMode=process") && copied.contains(&"Before=quoin-shutdown.service"));
        assert!(!copied.iter().any(|line| line.starts_with("ExecStart=") || line.starts_with("WantedBy=")));
        // In a file such lines add up, but `systemd-run` keeps only the last.
        assert_eq!(copied.iter().filter(|line| line.starts_with("CapabilityBoundingSet=")).count(), 1);
    }

    #[test]
    fn a_request_is_answered_once_and_only_while_its_command_waits() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("run/1.report");
        let waiting = Request::create(&path).unwrap();
        let request = Request::take(&path).unwrap();
        assert!(request.is_awaited() && Request::take(&path).is_none());
        waiting.unlock().unwrap();
        assert!(!request.is_awaited());
    }
}
