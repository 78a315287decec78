//! Runs the roles as on separate machines, each with its own configuration file, and without `quoin dev`.

mod setup;
mod slow_disk;
pub mod two_machines;

pub use setup::{Setup, Version};
pub use slow_disk::SlowDisk;

use crate::cluster::{Cluster, LIGHT};
use crate::command::{Background, Ran, activated_quoin, binary, program, quoin, run};
use crate::dev::{PATIENCE, show_logs};
use crate::network::Network;
use crate::processes::{self, Signal};
use crate::{Turn, http, until};
use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use tempfile::TempDir;

/// A free address on this machine. It stays free, because it is below the range of outgoing connections.
pub fn free_address() -> SocketAddr {
    let start = u16::try_from(crate::pattern::mix(u64::from(std::process::id())) % 8000).expect("below 8000");
    static NEXT: AtomicU16 = AtomicU16::new(0);
    loop {
        let n = NEXT.fetch_add(1, Ordering::Relaxed);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 10_900 + (start + n) % 8000));
        if TcpListener::bind(address).is_ok() {
            return address;
        }
    }
}

/// A process of one role.
struct Process {
    background: Background,
    admin: SocketAddr,
}

/// Processes of all roles. Dropping them kills them and removes their directory.
pub struct Roles {
    dir: TempDir,
    /// The managers' addresses, in the form for `--manager`.
    pub managers: String,
    processes: BTreeMap<String, Process>,
    /// The listening sockets that outlive their processes.
    sockets: BTreeMap<String, OwnedFd>,
    /// The network between the processes, if it is simulated.
    network: Option<Network>,
    /// The addresses at which gateways and storage nodes reach the managers.
    manager_proxies: String,
    setup: Setup,
    /// The version of processes that are started from now on.
    pub version: Version,
    /// The identity of commands. While there is one, each new member gets a token.
    pub identity: Option<PathBuf>,
    _turn: Option<Turn>,
}

impl Roles {
    /// Starts a secure cluster of one manager and three storage nodes. The CA is `ca.pem` [beside](Cluster::beside) them.
    #[track_caller]
    pub fn start() -> Self {
        Self::setup().start()
    }

    /// For a cluster of another shape.
    pub const fn setup() -> Setup {
        Setup::USUAL
    }

    #[track_caller]
    fn prepare(setup: Setup) -> Self {
        let network = setup.has_network.then(Network::start);
        let turn = (!matches!(setup.version, Version::Beside(_))).then(Turn::take);
        let dir = crate::files::private_dir();
        let listen: Vec<SocketAddr> = (0..setup.managers).map(|_| free_address()).collect();
        let managers = listen.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",");
        let manager_proxies = match &network {
            Some(network) => {
                let proxy =
                    |(id, address): (u32, &SocketAddr)| network.proxy(&format!("manager-{id}"), *address);
                (1..).zip(&listen).map(proxy).map(|address| address.to_string()).collect::<Vec<_>>().join(",")
            }
            None => managers.clone(),
        };
        let (processes, sockets) = (BTreeMap::new(), BTreeMap::new());
        Self {
            dir,
            managers,
            processes,
            sockets,
            network,
            manager_proxies,
            setup,
            version: setup.version,
            identity: None,
            _turn: turn,
        }
    }

    fn spawn_managers(&mut self) {
        let more =
            self.identity.as_ref().map(|ca| format!("ca = [\"{}\"]\n", ca.display())).unwrap_or_default();
        // Nodes and gateways learn these addresses, so they must not lead past the proxies.
        let peers: Vec<String> = (1..)
            .zip(self.manager_proxies.split(','))
            .map(|(id, address)| format!("\"{id}={address}\""))
            .collect();
        let peers = peers.join(", ");
        for (id, listen) in (1..).zip(self.managers.clone().split(',')) {
            let config = format!("id = {id}\npeers = [{peers}]\nlisten = \"{listen}\"\n{more}");
            self.spawn("cluster-manager", &format!("manager-{id}"), &config);
        }
    }

    /// Creates a CA in a file [beside](Roles::beside) the processes.
    #[track_caller]
    pub fn new_ca(&self, name: &str) -> PathBuf {
        run(quoin(&["identity", "init", "--to"]).arg(self.beside(name)), PATIENCE).ok();
        self.beside(name)
    }

    /// Changes a setting of a process, in TOML, for its next start.
    #[track_caller]
    pub fn set(&self, name: &str, setting: &str, value: &str) {
        let path = self.beside(&format!("{name}.toml"));
        let config = fs::read_to_string(&path).expect("a configuration");
        let others = config.lines().filter(|line| !line.starts_with(&format!("{setting} =")));
        fs::write(path, format!("{setting} = {value}\n{}\n", others.collect::<Vec<_>>().join("\n")))
            .expect("a configuration");
    }

    /// Starts the storage node `node-N`, on a machine and in a zone of its own. Does not wait until it is ready.
    pub fn start_node(&mut self, n: u32) {
        self.start_node_with(n, "");
    }

    /// The same, with more lines in its configuration.
    pub fn start_node_with(&mut self, n: u32, more: &str) {
        let (name, listen, managers) = (format!("node-{n}"), free_address(), &self.manager_proxies);
        let journal = if self.setup.is_light { "" } else { "journal_file_size = \"16MiB\"\n" };
        let advertise = self.network.as_ref().map_or(listen, |network| network.proxy(&name, listen));
        let config = format!(
            "name = \"{name}\"\nlisten = \"{listen}\"\nadvertise = \"{advertise}\"\nmanagers = \"{managers}\"\nzone = \"zone-{n}\"\njournal_files = 4\n{journal}{more}\n"
        );
        self.spawn("storage-node", &name, &config);
    }

    /// Restarts a process that was ended, with the same configuration.
    #[track_caller]
    pub fn start_again(&mut self, role: &str, name: &str) {
        let process = self.processes.remove(name).unwrap_or_else(|| panic!("no process {name}"));
        self.launch(role, name, process.admin);
    }

    /// Starts a gateway with this name, and returns its NBD address.
    #[track_caller]
    pub fn start_gateway(&mut self, name: &str) -> SocketAddr {
        self.start_gateway_with(name, "")
    }

    /// The same as [`Roles::start_gateway`], with additional lines of configuration.
    #[track_caller]
    pub fn start_gateway_with(&mut self, name: &str, more: &str) -> SocketAddr {
        let listen = free_address();
        self.start_gateway_at(name, &format!("[\"{listen}\"]"), more);
        listen
    }

    /// The same as [`Roles::start_gateway_with`], with this list for `listen`.
    #[track_caller]
    pub fn start_gateway_at(&mut self, name: &str, listen: &str, more: &str) {
        let managers = &self.manager_proxies;
        let config = format!("name = \"{name}\"\nlisten = {listen}\nmanagers = \"{managers}\"\n{more}\n");
        self.spawn("gateway", name, &config);
        self.until_ready();
    }

    /// Listens for a gateway that starts later, as its socket unit does: while it restarts, clients are not refused.
    #[track_caller]
    pub fn keep_socket(&mut self, name: &str, address: SocketAddr) {
        self.sockets.insert(name.to_owned(), TcpListener::bind(address).expect("a free address").into());
    }

    /// Kills a gateway, and closes the socket that was kept for it.
    #[track_caller]
    pub fn kill_with_socket(&mut self, name: &str) {
        self.sockets.remove(name);
        self.kill(name);
    }

    /// Starts a process with this configuration, to which the managers and the directories are added. Does not wait
    /// until it is ready.
    #[track_caller]
    pub fn start_process(&mut self, role: &str, process: &str, config: &str) {
        let managers = &self.manager_proxies;
        let config = format!("managers = \"{managers}\"\n{config}\n");
        self.spawn(role, process, &config);
    }

    /// Waits until a process ends by itself.
    #[track_caller]
    pub fn finish(&mut self, name: &str) -> Ran {
        let process = self.processes.remove(name).unwrap_or_else(|| panic!("no process {name}"));
        process.background.finish(PATIENCE)
    }

    /// The log of a process.
    #[track_caller]
    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(self.log_dir().join(format!("{name}.log"))).expect("a log")
    }

    /// The network between the processes.
    ///
    /// # Panics
    /// If they were not started with [`Setup::on_network`].
    #[track_caller]
    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("started on a network")
    }

    /// Writes a process's configuration file and starts the process.
    fn spawn(&mut self, role: &str, name: &str, config: &str) {
        let admin = free_address();
        let data = self.dir.path().join(format!("data/{name}"));
        let mut common = format!("admin_listen = \"{admin}\"\nlog_format = \"json\"\n");
        common.push_str(&match role {
            "mover" => format!("identity = \"{}/identity.pem\"\n", data.display()),
            _ => format!("data_dir = \"{}\"\n", data.display()),
        });
        let light = LIGHT
            .iter()
            .filter(|(of, setting, _)| self.setup.is_light && *of == role && !config.contains(setting));
        common.extend(light.map(|(_, setting, value)| format!("{setting} = \"{value}\"\n")));
        if self.identity.is_some() && role != "cluster-manager" && !config.contains("join =") {
            common.push_str(&format!("join = \"{}\"\n", self.token(role, name).display()));
        }
        let path = self.dir.path().join(format!("{name}.toml"));
        fs::create_dir_all(self.log_dir()).expect("a log directory");
        fs::write(&path, format!("{common}{config}")).expect("a configuration");
        self.launch(role, name, admin);
    }

    /// Starts a process whose configuration file has been written.
    fn launch(&mut self, role: &str, name: &str, admin: SocketAddr) {
        let log = self.log_dir().join(format!("{name}.log"));
        let log = fs::File::options().create(true).append(true).open(log).expect("a log");
        let mut command = self.role_command(role, name);
        command.arg("--config").arg(self.dir.path().join(format!("{name}.toml")));
        if role == "storage-node" && name.starts_with("node-") {
            command.env("QUOIN_MACHINE", name);
        }
        let socket = self.sockets.get(name).map(|socket| socket.try_clone().expect("a descriptor").into());
        let background = Background::start_with(&mut command, socket.unwrap_or_else(Stdio::null), log.into());
        if let Some(network) = &self.network {
            network.call(name, background.pid());
        }
        self.processes.insert(name.to_owned(), Process { background, admin });
    }

    /// The command that starts a role. If the node's disk can be made slow, strace traces its syncs and its direct
    /// writes, which may include one.
    /// With `-D`, strace is not the node's parent, so the pid and signals are the node's own.
    fn role_command(&self, role: &str, name: &str) -> Command {
        if self.version != Version::Current {
            return self.version.quoin(&[role]);
        }
        if self.sockets.contains_key(name) {
            return activated_quoin(&[role]);
        }
        let calls: &[&str] = if self.setup.traced == Some(name) {
            &["--trace=fdatasync,fsync,pwritev2"]
        } else if self.setup.without_aio == Some(name) {
            &["--trace=io_setup", "--inject=io_setup:error=EPERM"]
        } else {
            return quoin(&[role]);
        };
        let output = self.log_dir().join(format!("{name}.strace")).display().to_string();
        let strace = ["-D", "-f", "-qq", "--seccomp-bpf", "-o", &output];
        let mut command = program("strace", &strace);
        command.args(calls).arg(binary()).arg(role);
        command
    }

    /// How many syncs strace has seen of the node given to [`Setup::slow_disk`].
    pub fn syncs(&self) -> usize {
        let seen = self
            .setup
            .traced
            .map(|node| self.log_dir().join(format!("{node}.strace")))
            .map(fs::read_to_string);
        seen.and_then(Result::ok).map_or(0, |text| text.lines().count())
    }

    /// Makes the disk of the node given to [`Setup::slow_disk`] slow until the result is dropped: a sync takes
    /// about this long.
    #[track_caller]
    pub fn slow_disk(&self, turn: Duration) -> SlowDisk {
        let node = self.setup.traced.expect("started with a slow disk");
        let pid = self.processes[node].background.pid();
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("a process");
        let tracer = status.lines().find_map(|line| line.strip_prefix("TracerPid:")?.trim().parse().ok());
        SlowDisk::start(
            tracer.filter(|pid| *pid != 0).expect("strace traces it, if ptrace is allowed here"),
            turn,
        )
    }

    /// The pid of a process.
    pub fn pid(&self, name: &str) -> u32 {
        self.processes[name].background.pid()
    }

    /// The directory of the processes' logs.
    pub fn log_dir(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    /// Waits until `/readyz` of every process reports that it is ready.
    #[track_caller]
    pub fn until_ready(&mut self) {
        for (name, _) in self.admins() {
            self.until_process_ready(&name);
        }
    }

    /// The same for one process.
    #[track_caller]
    pub fn until_process_ready(&mut self, name: &str) {
        let process = self.processes.get_mut(name).unwrap_or_else(|| panic!("no process {name}"));
        until(&format!("{name} to be ready"), PATIENCE, || {
            assert!(process.background.is_running(), "{name} ended");
            http::ready(process.admin)
        });
    }

    /// The names and admin addresses of all processes.
    pub fn admins(&self) -> Vec<(String, SocketAddr)> {
        self.processes.iter().map(|(name, process)| (name.clone(), process.admin)).collect()
    }

    /// Sends a process SIGTERM and waits until it has ended, for at most this time.
    #[track_caller]
    pub fn terminate(&mut self, name: &str, within: Duration) -> Ran {
        let process = self.processes.remove(name).unwrap_or_else(|| panic!("no process {name}"));
        processes::send(process.background.pid(), Signal::TERM);
        process.background.finish(within)
    }

    /// The address at which gateways reach a storage node.
    #[track_caller]
    pub fn data_address(&self, node: &str) -> SocketAddr {
        let shown = self.json(&["node", "show", node]);
        shown["data_address"].as_str().and_then(|address| address.parse().ok()).expect("an address")
    }

    /// A metric of a process, by its full name.
    ///
    /// # Errors
    /// The process does not answer, or has no such metric.
    pub fn metric(&self, process: &str, name: &str) -> Result<f64, String> {
        http::metric(self.processes[process].admin, name)
    }
}

impl Cluster for Roles {
    fn managers(&self) -> String {
        self.managers.clone()
    }

    fn identity(&self) -> Option<PathBuf> {
        self.identity.clone()
    }

    fn beside(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn pid_of(&self, process: &str) -> u32 {
        self.pid(process)
    }
}

impl Drop for Roles {
    fn drop(&mut self) {
        if std::thread::panicking() {
            show_logs(&self.log_dir());
        }
    }
}
