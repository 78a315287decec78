//! An ordinary user tries everything that has appeared on a machine. Root finds the files, sockets, ports and processes, so a
//! new one fails the test until it is entered in [`Entered`].

use bytes::BytesMut;
use quoin_e2e::Ran;
use quoin_e2e::machines::Machine;
use quoin_types::{ClusterId, NodeId, hex};
use quoin_wire::{Hello, Message, Speaker, encode};
use std::collections::BTreeSet;

/// The volume, and the text that fills it.
pub(super) const VOLUME: &str = "payroll";
pub(super) const TEXT: &str = "what-everybody-earns";
/// How keys in PEM and tokens can be recognized.
const OF_ANY_CLUSTER: [&str; 2] = ["PRIVATE KEY-----", "quoin1-"];
/// What systemd and the test itself leave behind. These files are searched like all others.
const OF_THE_SYSTEM: [&str; 9] = [
    "/etc/fstab",
    "/etc/hosts",
    "/etc/systemd/",
    "/run/blkid/",
    "/run/fsck/",
    "/run/mount/",
    "/run/systemd/",
    "/run/udev/",
    "/srv/test/",
];
const CLIENT: &str = "/srv/test/client.py";
const FIND: &str = r"find / \( -path /proc -o -path /sys -o -path /harness -o -path /run/host \) -prune -o";

/// What a port serves, and so how it is tried.
#[derive(Clone, Copy, Debug)]
pub(super) enum Serves {
    Nbd,
    Iscsi,
    /// Health and metrics, for everybody.
    Admin,
    Console,
    /// The managers' API.
    Api,
    /// The frames of the data plane. The next port is the role's `Admin`.
    Frames,
}

/// What a machine is known to have.
pub(super) struct Entered<'a> {
    /// How the paths of the files begin that everybody may read.
    pub(super) public_files: &'a [&'a str],
    pub(super) ports: &'a [(u16, Serves)],
    /// How the arguments of Quoin's processes begin.
    pub(super) commands: &'a [&'a str],
    /// The keys and other secrets that the test has made.
    pub(super) secrets: &'a [String],
}

/// Knows a machine as it was before the set-up.
pub(super) struct OrdinaryUser<'a> {
    machine: &'a Machine,
    former_listeners: BTreeSet<String>,
}

impl<'a> OrdinaryUser<'a> {
    pub(super) fn before_set_up(machine: &'a Machine) -> Self {
        machine.write(CLIENT, include_str!("client.py"));
        Self { machine, former_listeners: listeners(machine) }
    }

    #[track_caller]
    pub(super) fn run(&self, script: &str) -> Ran {
        self.run_with_input(script, "")
    }

    #[track_caller]
    fn run_with_input(&self, script: &str, input: &str) -> Ran {
        let script = script.replace('\'', r"'\''");
        let user = "setpriv --reuid=nobody --regid=nogroup --clear-groups --reset-env";
        self.machine.sh_with_input(&format!("cd /; {user} sh -ec '{script}'"), input)
    }

    /// Whether a portal lets this user, or else root, discover its targets without CHAP.
    pub(super) fn discovers(&self, port: u16, as_root: bool) -> bool {
        let script = format!("python3 {CLIENT} iscsi 127.0.0.1 {port}");
        if as_root { self.machine.sh(&script) } else { self.run(&script) }.ok().stdout.trim() == "0000"
    }

    pub(super) fn finds_nothing(&self, entered: &Entered<'_>) {
        let secrets = entered.secrets.iter().map(|secret| secret.trim());
        let secrets: Vec<&str> = secrets.chain(OF_ANY_CLUSTER).chain([TEXT]).collect();
        let mut faults = self.try_files(entered, &secrets);
        faults.extend(self.try_listeners(entered, &secrets));
        faults.extend(self.try_processes(entered, &secrets));
        assert!(faults.is_empty(), "{}", faults.join("\n"));
    }

    /// Tries each file and Unix socket by its path, because a directory that cannot be listed may still be entered.
    fn try_files(&self, entered: &Entered<'_>, secrets: &[&str]) -> Vec<String> {
        // Files may vanish meanwhile.
        let files = self.machine.sh(&format!("{FIND} -type f,b -cnewer {CLIENT} -print")).stdout;
        self.machine.write("secrets", &secrets.join("\n"));
        let search = "xargs -d '\\n' grep --devices=skip -lsF -f secrets";
        let with_secrets = self.machine.sh_with_input(search, &files).stdout;
        let has_text =
            with_secrets.lines().any(|file| file.starts_with("/var/lib/quoin/") && file.ends_with("/data"));
        assert!(has_text, "root must find the text in a storage node's file, but has only {with_secrets}");

        let sockets = self.machine.sh(&format!("{FIND} -type s -cnewer {CLIENT} -print")).stdout;
        assert!(sockets.contains("/run/quoin/nbd.sock"), "{sockets}");
        let permitted = |test: &str, files: &str| {
            let script =
                format!(r#"while read -r file; do if [ {test} "$file" ]; then echo "$file"; fi; done"#);
            self.run_with_input(&script, files).ok().stdout
        };
        let mut faults: Vec<_> = permitted("-w", &(sockets + &files))
            .lines()
            .map(|file| format!("{file} can be written to"))
            .collect();
        for file in permitted("-r", &files).lines() {
            if with_secrets.lines().any(|other| other == file) {
                faults.push(format!("{file} can be read, and has a secret"));
            } else if !entered.public_files.iter().chain(&OF_THE_SYSTEM).any(|start| file.starts_with(start))
            {
                faults.push(format!("{file} can be read, and is not entered"));
            }
        }
        faults
    }

    fn try_listeners(&self, entered: &Entered<'_>, secrets: &[&str]) -> Vec<String> {
        let (mut faults, mut ports) = (Vec::new(), BTreeSet::new());
        for listener in listeners(self.machine).difference(&self.former_listeners) {
            let (kind, address) = listener.split_once(' ').unwrap();
            if kind.starts_with("u_") {
                // The others are tried with the files, because the name that a socket was bound to need not be its path.
                faults.extend(address.starts_with('@').then(|| format!("{listener} has no permissions")));
                continue;
            }
            let (host, port) = address.rsplit_once(':').unwrap();
            let host = if ["0.0.0.0", "*", "[::]"].contains(&host) { "127.0.0.1" } else { host };
            match entered.ports.iter().find(|(known, _)| kind == "tcp" && known.to_string() == port) {
                Some(&(port, serves)) => {
                    ports.insert(port);
                    let fault = self.try_port(host, port, serves, secrets);
                    faults.extend(fault.map(|got| format!("{listener} ({serves:?}) gives {got}")));
                }
                None => faults.push(format!("{listener} is not entered")),
            }
        }
        let unused = entered.ports.iter().filter(|(port, _)| !ports.contains(port));
        faults.extend(unused.map(|entry| format!("nothing listens on {entry:?}")));
        faults
    }

    /// Returns what it should not have got.
    fn try_port(&self, host: &str, port: u16, serves: Serves, secrets: &[&str]) -> Option<String> {
        let address = format!("{host}:{port}");
        let pages = |pages: &str| format!("for page in {pages}; do curl -sSL http://{address}/$page; done");
        let got = match serves {
            Serves::Nbd => {
                let read =
                    format!("for name in '' {VOLUME}; do nbdcopy nbd://{address}/$name - | head -c 99; done");
                self.run(&format!("nbdinfo --list nbd://{address} || true; {read}")).ok().stdout
            }
            Serves::Iscsi => {
                let status = self.run(&format!("python3 {CLIENT} iscsi {host} {port}")).ok().stdout;
                return (!status.starts_with("02")).then(|| format!("the status {status}"));
            }
            Serves::Admin => {
                // Metrics may name volumes.
                let got = self.run(&pages("'' healthz readyz metrics")).ok().stdout;
                return secrets.iter().any(|secret| got.contains(secret)).then_some(got);
            }
            Serves::Console => self.run(&pages(&format!("'' volumes volumes/{VOLUME} events"))).ok().stdout,
            Serves::Api => {
                let ran = self.run(&format!("quoin volume list --manager {address}"));
                return (ran.code != Some(1)).then(|| ran.stdout + &ran.stderr);
            }
            Serves::Frames => {
                // Any other mistake in the hello would also end the connection, but would not be counted.
                let count = || {
                    self.run(&format!("curl -sS {host}:{}/metrics | grep ^quoin_refusals || true", port + 1))
                };
                let before = count().ok().stdout;
                let answer =
                    self.run(&format!("python3 {CLIENT} send {host} {port} {}", hello())).ok().stdout;
                let is_refused = answer.trim().is_empty() && count().ok().stdout != before;
                return (!is_refused).then(|| format!("no refusal, but `{answer}`"));
            }
        };
        secrets.iter().chain([&VOLUME]).any(|secret| got.contains(secret)).then_some(got)
    }

    fn try_processes(&self, entered: &Entered<'_>, secrets: &[&str]) -> Vec<String> {
        let seen = self.run("cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2>/dev/null || true").ok().stdout;
        let shown = secrets.iter().filter(|secret| seen.contains(**secret));
        let mut faults: Vec<_> = shown.map(|secret| format!("the process list shows {secret}")).collect();
        let lines = self.run("ps -ww -C quoin -o args=").ok().stdout;
        let running: Vec<&str> = lines.lines().filter_map(|line| Some(line.split_once(' ')?.1)).collect();
        let unknown =
            running.iter().filter(|line| !entered.commands.iter().any(|start| line.starts_with(start)));
        faults.extend(unknown.map(|line| format!("`quoin {line}` is not entered")));
        let absent =
            entered.commands.iter().filter(|start| !running.iter().any(|line| line.starts_with(**start)));
        faults.extend(absent.map(|start| format!("`quoin {start}` does not run")));
        faults
    }
}

/// The kind and the address of each socket that listens.
fn listeners(machine: &Machine) -> BTreeSet<String> {
    let all = machine.sh("ss -Hlntux | awk '$5 != \"*\" { print $1, $5 }'").ok().stdout;
    all.lines().map(str::to_owned).collect()
}

fn hello() -> String {
    let cluster = ClusterId::from_slice(&[1; 16]).unwrap();
    let mut bytes = BytesMut::new();
    encode(&Message::Hello(Hello { cluster, speaker: Speaker::Reader, node: NodeId(1) }), &mut bytes);
    hex::encode(&bytes)
}
