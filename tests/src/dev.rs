//! A dev cluster for a test: `quoin dev` in its own directory.

use crate::cluster::{Cluster, LIGHT};
use crate::command::{Background, Ran, binary, program, quoin, run};
use crate::iscsi::Disk;
use crate::nbd::{Nbd, NbdError};
use crate::processes::{self, Signal};
use crate::{Turn, http, released, until};
use serde_json::Value;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

/// How long a start may take.
pub const START: Duration = Duration::from_secs(60);
/// How long other steps may take.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A running (or just killed) dev cluster. Dropping it kills all its processes and removes its directory.
pub struct Dev {
    program: PathBuf,
    /// The options that every start gets.
    base_options: Vec<String>,
    parent: TempDir,
    supervisor: Option<Background>,
    starts: u32,
    _turn: Option<Turn>,
}

impl Dev {
    /// Starts a secure cluster with three storage nodes, a gateway and a mover, and waits until it is ready. It has one
    /// manager, unless the options ask for more.
    #[track_caller]
    pub fn start(options: &[&str]) -> Self {
        Self::start_program(binary(), options)
    }

    /// The same as [`Dev::start`], with this `quoin` instead of the one that the other tests use.
    #[track_caller]
    pub fn start_program(program: PathBuf, options: &[&str]) -> Self {
        let mut base_options = light(options);
        base_options.push("--secure".to_owned());
        Self::prepare(program, base_options, Some(Turn::take())).started(options)
    }

    /// The same as [`Dev::start`], but nobody needs a certificate.
    #[track_caller]
    pub fn start_open(options: &[&str]) -> Self {
        Self::prepare(binary(), light(options), Some(Turn::take())).started(options)
    }

    /// Starts the cluster that a user gets with these options.
    #[track_caller]
    pub fn start_with_defaults(options: &[&str]) -> Self {
        Self::prepare(binary(), Vec::new(), Some(Turn::take())).started(options)
    }

    /// Starts a second cluster of the same kind, perhaps with another `quoin`.
    #[track_caller]
    pub fn start_beside(&self, program: PathBuf, options: &[&str]) -> Self {
        Self::prepare(program, self.base_options.clone(), None).started(options)
    }

    fn prepare(program: PathBuf, base_options: Vec<String>, turn: Option<Turn>) -> Self {
        let parent = crate::files::private_dir();
        Self { program, base_options, parent, supervisor: None, starts: 0, _turn: turn }
    }

    /// The `quoin` that runs it.
    pub fn program(&self) -> &Path {
        &self.program
    }

    #[track_caller]
    fn started(mut self, options: &[&str]) -> Self {
        self.start_again(options);
        self
    }

    /// Starts a cluster that a released version wrote: an archive in `tests/data/released`.
    #[track_caller]
    pub fn start_with(archive: &str, options: &[&str]) -> Self {
        let dev = Self::prepare(binary(), Vec::new(), Some(Turn::take()));
        let archive = released::path(archive);
        run(program("tar", &["-xf"]).arg(archive).arg("-C").arg(dev.parent.path()), PATIENCE).ok();
        fs::rename(dev.beside("q"), dev.beside("dev")).expect("the archive holds q");
        dev.started(options)
    }

    /// Starts `quoin dev` in the same directory after it has ended, and waits until it is ready.
    #[track_caller]
    pub fn start_again(&mut self, options: &[&str]) {
        assert!(self.supervisor.is_none(), "it still runs");
        self.starts += 1;
        let dir = self.dir().display().to_string();
        let mut arguments = vec!["dev", "--dir", &dir, "--nbd", "127.0.0.1:0"];
        arguments.extend(self.base_options.iter().map(String::as_str));
        arguments.extend(options);
        let output = self.output_file();
        // The output goes to a file: processes that outlive a killed supervisor would keep a pipe open, and its reader
        // waiting.
        let mut command = program_with_output(&self.program, &arguments, &output);
        let mut supervisor = Background::start(&mut command);
        until("the cluster to get ready", START, || match fs::read_to_string(&output) {
            _ if !supervisor.is_running() => Ok(()),
            Ok(text) if text.lines().any(|line| uri_in(line).is_some()) => Ok(()),
            Ok(text) => Err(text),
            Err(error) => Err(error.to_string()),
        });
        assert!(supervisor.is_running(), "quoin dev ended: {}", self.output());
        self.supervisor = Some(supervisor);
    }

    /// The cluster's directory.
    pub fn dir(&self) -> PathBuf {
        // `quoin dev` puts the canonical path into its processes' command lines.
        fs::canonicalize(self.parent.path()).expect("the directory exists").join("dev")
    }

    fn output_file(&self) -> PathBuf {
        self.beside(&format!("output-{}.txt", self.starts))
    }

    /// What `quoin dev` has printed since its last start.
    pub fn output(&self) -> String {
        fs::read_to_string(self.output_file()).unwrap_or_default()
    }

    /// The last link to the console that it has printed.
    #[track_caller]
    pub fn console_link(&self) -> String {
        let is_link = |word: &&str| word.starts_with("http://") && word.contains("/#");
        self.output().split_whitespace().rfind(is_link).expect("a link").to_owned()
    }

    fn state(&self) -> Value {
        let text = fs::read_to_string(self.dir().join("cluster.json")).expect("cluster.json");
        serde_json::from_str(&text).expect("cluster.json is JSON")
    }

    /// The URI in the line `ready …`.
    #[track_caller]
    pub fn uri(&self) -> String {
        self.output().lines().find_map(uri_in).expect("the cluster is ready")
    }

    /// The URI of another volume.
    pub fn uri_of(&self, volume: &str) -> String {
        format!("nbd://{}/{volume}", self.nbd_address())
    }

    /// The gateway's NBD address.
    #[track_caller]
    pub fn nbd_address(&self) -> SocketAddr {
        let uri = self.uri();
        let address = uri.strip_prefix("nbd://").and_then(|rest| rest.split('/').next());
        address.and_then(|address| address.parse().ok()).unwrap_or_else(|| panic!("no address in {uri}"))
    }

    /// A volume as an iSCSI target. The cluster must have been started with `--iscsi`.
    #[track_caller]
    pub fn disk(&self, volume: &str) -> Disk {
        let portal = self.state()["iscsi"].as_str().and_then(|portal| portal.parse().ok()).expect("a portal");
        let shown = self.json(&["volume", "show", volume]);
        Disk { portal, target: shown["iscsi"]["target_name"].as_str().expect("a target").to_owned() }
    }

    /// A new connection to `vol1`.
    #[track_caller]
    pub fn nbd(&self) -> Nbd {
        self.try_nbd("vol1").unwrap_or_else(|error| panic!("vol1: {error}"))
    }

    /// Tries to open a volume.
    ///
    /// # Errors
    /// The same as those of [`Nbd::open`].
    pub fn try_nbd(&self, volume: &str) -> Result<Nbd, NbdError> {
        Nbd::open(self.nbd_address(), volume)
    }

    /// Runs `quoin dev start|stop|kill <process>`.
    #[track_caller]
    pub fn control(&self, action: &str, process: &str) -> Ran {
        let dir = self.dir().display().to_string();
        run(&mut quoin(&["dev", action, process, "--dir", &dir]), PATIENCE)
    }

    /// The pid of the process `<role>-<n>`, if it runs.
    pub fn pid(&self, process: &str) -> Option<u32> {
        let text = fs::read_to_string(self.dir().join(format!("run/{process}.pid"))).ok()?;
        text.trim().parse().ok()
    }

    /// Kills a storage node, and waits [until it is missed](Cluster::until_missed).
    #[track_caller]
    pub fn kill_node(&self, n: u32) {
        self.kill(&format!("storage-node-{n}"));
        self.until_missed(&format!("node-{n}"));
    }

    /// Ends a process with this signal, and waits until the supervisor has started another one.
    #[track_caller]
    pub fn replace(&self, process: &str, signal: Signal) {
        let former = self.pid(process);
        self.signal(process, signal);
        until(&format!("another {process}"), PATIENCE, || match self.pid(process) {
            Some(pid) if Some(pid) != former => Ok(()),
            pid => Err(format!("{pid:?}")),
        });
    }

    /// Restarts a process with another value for a setting, in TOML, or with the default. That lasts until `quoin dev`
    /// itself starts again.
    #[track_caller]
    pub fn restart_with(&self, process: &str, setting: &str, value: Option<&str>) {
        if self.pid(process).is_some() {
            self.control("stop", process).ok();
        }
        let path = self.dir().join(format!("config/{process}.toml"));
        let config = fs::read_to_string(&path).expect("a configuration");
        let others = config.lines().filter(|line| !line.starts_with(&format!("{setting} =")));
        let lines = others.map(str::to_owned).chain(value.map(|value| format!("{setting} = {value}")));
        fs::write(&path, lines.collect::<Vec<_>>().join("\n")).expect("a configuration");
        self.control("start", process).ok();
    }

    /// Waits until the gateway has attached a volume this many times without waiting for the lease of its dead
    /// predecessor (rule R2).
    #[track_caller]
    pub fn until_leases_voided(&self, times: usize) {
        until("the gateway to void its predecessor's lease", PATIENCE, || {
            let log = fs::read_to_string(self.dir().join("log/gateway-1.log")).expect("a log");
            if log.matches("former_lease_voided=true").count() >= times { Ok(()) } else { Err(log) }
        });
    }

    /// The admin address of the process `<role>-<n>`.
    #[track_caller]
    pub fn admin(&self, process: &str) -> SocketAddr {
        let state = self.state();
        let name = |member: &Value| format!("{}-{}", member["role"].as_str().unwrap_or(""), member["n"]);
        let member =
            state["members"].as_array().expect("members").iter().find(|member| name(member) == process);
        let member = member.unwrap_or_else(|| panic!("no process {process}"));
        member["admin"].as_str().and_then(|admin| admin.parse().ok()).expect("an admin address")
    }

    /// A storage node's metric, by its name without the prefix.
    ///
    /// # Errors
    /// The node does not answer, or has no such metric.
    pub fn node_metric(&self, n: u32, name: &str) -> Result<f64, String> {
        http::metric(self.admin(&format!("storage-node-{n}")), &format!("quoin_storage_node_{name}"))
    }

    /// Kills all processes of the cluster at once with SIGKILL, beginning with the supervisor.
    pub fn kill_everything(&mut self) {
        if let Some(supervisor) = self.supervisor.take() {
            processes::send(supervisor.pid(), Signal::KILL);
            processes::kill_all_of(&self.dir());
            drop(supervisor);
        }
        processes::kill_all_of(&self.dir());
    }

    /// Kills only the supervisor.
    pub fn kill_supervisor(&mut self) {
        drop(self.supervisor.take());
    }

    /// Interrupts `quoin dev` as Ctrl-C does, and waits until it has ended.
    #[track_caller]
    pub fn interrupt(&mut self) -> Ran {
        let supervisor = self.supervisor.take().expect("it runs");
        processes::send(supervisor.pid(), Signal::INT);
        supervisor.finish(PATIENCE)
    }
}

impl Cluster for Dev {
    fn managers(&self) -> String {
        let state = self.state();
        let addresses = state["managers"].as_array().expect("managers");
        addresses.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",")
    }

    fn identity(&self) -> Option<PathBuf> {
        Some(self.dir().join("config/ca.pem")).filter(|ca| ca.exists())
    }

    fn beside(&self, name: &str) -> PathBuf {
        self.parent.path().join(name)
    }

    #[track_caller]
    fn pid_of(&self, process: &str) -> u32 {
        self.pid(process).unwrap_or_else(|| panic!("{process} does not run"))
    }
}

/// What makes a cluster with these options no larger than it has to be.
fn light(options: &[&str]) -> Vec<String> {
    let managers = (!options.contains(&"--managers")).then(|| "--managers=1".to_owned());
    LIGHT
        .iter()
        .map(|(role, setting, value)| format!("--set={role}.{setting}={value}"))
        .chain(managers)
        .collect()
}

/// The URI in a line of `quoin dev`, if that says that the cluster is ready. With `--output json` it is an event.
fn uri_in(line: &str) -> Option<String> {
    if let Some(uri) = line.strip_prefix("ready ") {
        return Some(uri.to_owned());
    }
    let event: Value = serde_json::from_str(line).ok()?;
    if event["event"] == "ready" { event["uri"].as_str().map(str::to_owned) } else { None }
}

/// The volume, node and health of every replica in the output of `quoin status`.
pub fn healths(status: &Value) -> Vec<(String, u64, String)> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut found = Vec::new();
    for volume in list(&status["volumes"]) {
        for replica in list(&volume["segments"]).iter().flat_map(|segment| list(&segment["replicas"])) {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            found.push((
                text(&volume["name"]),
                replica["node"].as_u64().unwrap_or(0),
                text(&replica["health"]),
            ));
        }
    }
    found
}

/// A command for `quoin` that writes its output to a file. `exec` keeps the pid.
fn program_with_output(program: &Path, arguments: &[&str], output: &Path) -> std::process::Command {
    let command = quoin(&[]);
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", "out=$1; shift; exec \"$@\" >\"$out\" 2>&1", "sh"]).arg(output);
    shell.arg(program).args(arguments);
    for (variable, _) in command.get_envs().filter(|(_, value)| value.is_none()) {
        shell.env_remove(variable);
    }
    shell
}

impl Drop for Dev {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("---- output of quoin dev:\n{}", self.output());
            show_logs(&self.dir().join("log"));
        }
        self.kill_everything();
        if std::thread::panicking() && std::env::var_os("E2E_KEEP").is_some() {
            self.parent.disable_cleanup(true);
            eprintln!("---- kept: {}", self.parent.path().display());
        }
    }
}

/// Shows the end of every log in a directory.
pub fn show_logs(dir: &Path) {
    const LINES: usize = 25;
    let mut paths: Vec<PathBuf> =
        fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    for path in paths {
        let text =
            fs::read(&path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let tail = &lines[lines.len().saturating_sub(LINES)..];
        eprintln!("---- the end of {}:\n{}", path.display(), tail.join("\n"));
    }
}
