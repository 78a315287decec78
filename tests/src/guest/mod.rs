//! A virtual machine with its own kernel, because this machine's kernel may lack the NBD and iSCSI clients.
//!
//! QEMU emulates it with Debian's kernel, which `cargo xtask tools` downloads. The initramfs is made here from busybox,
//! kernel modules, and this machine's programs and libraries. The guest boots in about four seconds, reaches this
//! machine's 127.0.0.1 as [`HOST`], and runs one script. The script and the test exchange lines over a serial port.

mod archive;
mod arm64;
mod debian;
mod image;
mod initiator;
mod migration;
mod monitor;

pub use debian::Cable;
pub use migration::Vm;

use crate::clock::{now, pause};
use crate::command::program;
use crate::roles::free_address;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;
use tempfile::TempDir;

/// The address at which the guest reaches this machine.
pub const HOST: &str = "10.0.2.2";
/// `cargo xtask tools` provides the kernel of the system's release, and one of at least this version.
pub const RECENT: (u32, u32) = (6, 12);
/// The guest's port that this machine reaches at [`Guest::forwarded`].
pub const FORWARDED_PORT: u16 = 7000;
/// The line of a script with which the guest drops its own 127.0.0.1 and reaches this machine's instead. Servers then
/// have the same address for everybody, as on a real network.
pub const SHARE_LOOPBACK: &str =
    "ip addr del 127.0.0.1/8 dev lo; echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet\n";
/// What the guest says before it runs the script.
const BEGINS: &str = "GUEST begins";
/// Runs the commands of [`Guest::run`].
const SHELL: &str = r#"
set +e
while read -r command; do
    eval "$command" </dev/null >/tmp/output 2>&1
    printf '%s\n' "RAN $? $(tr '\n' ' ' </tmp/output)"
done
"#;
/// How long the first boot may take. Each further one gets this much more, in case the machine is only slow.
const BOOT: Duration = Duration::from_secs(60);
/// How many boots may fail in a row before the test does.
const BOOTS_MAX: u32 = 6;

/// The lines of a script with which `quoin` in the guest reaches these managers, with a copy of this identity.
pub fn access(managers: &str, identity: &Path) -> String {
    let managers = managers.replace("127.0.0.1", HOST);
    let identity = fs::read_to_string(identity).expect("an identity");
    format!(
        "export QUOIN_MANAGER={managers} QUOIN_MANAGERS={managers} QUOIN_IDENTITY=/identity.pem\n\
         (umask 077; cat >$QUOIN_IDENTITY) <<'END'\n{identity}\nEND\n"
    )
}

/// The lines of a script that write an executable text file, and create its directory.
pub fn file(path: &str, text: &str) -> String {
    format!("mkdir -p $(dirname {path})\ncat >{path} <<'END OF FILE'\n{text}\nEND OF FILE\nchmod +x {path}\n")
}

/// The programs with which a guest uses volumes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Client {
    Quoin,
    Iscsi,
    Virtio(migration::Addresses),
    Debian(Option<Cable>),
}

/// A running guest. Dropping it ends it.
pub struct Guest {
    child: Child,
    stdin: ChildStdin,
    lines: Receiver<String>,
    transcript: Vec<String>,
    forwarded: SocketAddr,
    dir: TempDir,
}

impl Guest {
    /// Boots a guest that runs this script with `/bin/sh -e`, and waits until the script starts.
    ///
    /// # Panics
    /// If the guest does not boot. The message says what is missing.
    #[track_caller]
    pub fn boot(script: &str) -> Self {
        Self::boot_with((0, 0), script)
    }

    /// The same as [`Guest::boot`], with a kernel of at least this version. Kernels newer than [`RECENT`] are not
    /// always available.
    #[track_caller]
    pub fn boot_with(at_least: (u32, u32), script: &str) -> Self {
        Self::start(at_least, Client::Quoin, 4, script)
    }

    /// Under emulation, Linux can crash while it patches its own code at boot, the more often the busier this machine
    /// is. Nothing of Quoin has run by then, so a guest that ends or hangs before its script begins is booted again.
    #[track_caller]
    fn start(at_least: (u32, u32), client: Client, processors: u32, script: &str) -> Self {
        for attempt in 1..BOOTS_MAX {
            let mut guest = Self::spawn(at_least, client, processors, script);
            match guest.next_line(BEGINS, BOOT * attempt) {
                Ok(_) => return guest,
                Err(error) => println!("the guest did not boot ({error}); booting it again"),
            }
        }
        let mut guest = Self::spawn(at_least, client, processors, script);
        guest.line(BEGINS, BOOT * BOOTS_MAX);
        guest
    }

    #[track_caller]
    fn spawn(at_least: (u32, u32), client: Client, processors: u32, script: &str) -> Self {
        let dir = tempfile::Builder::new().prefix("quoin-guest-").tempdir().expect("a temporary directory");
        let initramfs = dir.path().join("initramfs");
        let kernel = image::build(&image::packages(at_least), client, script, &initramfs);
        let forwarded = free_address();
        let mut command = qemu(&kernel, &initramfs, &dir.path().join("console.log"), forwarded);
        command.args(["-smp", &processors.to_string()]);
        match client {
            Client::Debian(cable) => debian::add_devices(&mut command, cable),
            Client::Virtio(addresses) => migration::add_devices(&mut command, addresses),
            Client::Quoin | Client::Iscsi => {}
        }
        Self::launch(&mut command, forwarded, dir)
    }

    #[track_caller]
    fn launch(command: &mut Command, forwarded: SocketAddr, dir: TempDir) -> Self {
        let errors = File::create(dir.path().join("qemu.log")).expect("a log");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors);
        let mut child =
            command.spawn().unwrap_or_else(|error| panic!("QEMU: {error}; `cargo xtask tools` installs it"));
        let stdin = child.stdin.take().expect("it is piped");
        let stdout = BufReader::new(child.stdout.take().expect("it is piped"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            let texts = stdout.split(b'\n').map_while(Result::ok);
            let mut texts = texts.map(|line| String::from_utf8_lossy(&line).trim_end().to_owned());
            // An error means that the test is over.
            texts.try_for_each(|line| sender.send(line))
        });
        Self { child, stdin, lines, transcript: Vec::new(), forwarded, dir }
    }

    /// The same as [`Guest::boot_with`], but after the script its shell waits for [`Guest::run`].
    #[track_caller]
    pub fn boot_shell(at_least: (u32, u32), script: &str) -> Self {
        // Emulated processors wait for each other a lot if this machine has fewer.
        Self::start(at_least, Client::Quoin, 2, &format!("{script}{SHELL}"))
    }

    /// The same as [`Guest::boot_shell`], with Linux's iSCSI programs instead of `quoin`. Udev and iscsid run.
    #[track_caller]
    pub fn boot_initiator(script: &str) -> Self {
        // With two processors, a login can fail if this machine holds one up ("Login/Text in progress").
        Self::start((0, 0), Client::Iscsi, 1, &format!("{SHARE_LOOPBACK}{}{script}{SHELL}", initiator::START))
    }

    /// The same as [`Guest::boot_shell`], in the Debian system that `cargo xtask tools` builds. What the guest changes
    /// there ends with it.
    #[track_caller]
    pub fn boot_debian(at_least: (u32, u32), script: &str) -> Self {
        Self::start(at_least, Client::Debian(None), 1, &format!("{script}{SHELL}"))
    }

    /// The same as [`Guest::boot_debian`], with a cable to another guest.
    #[track_caller]
    pub fn boot_debian_on(cable: Cable, script: &str) -> Self {
        Self::start((0, 0), Client::Debian(Some(cable)), 1, &format!("{script}{SHELL}"))
    }

    /// The emulator's pid.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Runs one line in the guest's shell, and returns its output with spaces for line breaks.
    ///
    /// # Errors
    /// The same output, if the command fails.
    #[track_caller]
    pub fn run(&mut self, command: &str, within: Duration) -> Result<String, String> {
        self.transcript.push(format!("$ {command}"));
        self.say(command);
        let line = self.line("RAN", within);
        let (code, output) = line.split_once(' ').unwrap_or((&line, ""));
        if code == "0" { Ok(output.to_owned()) } else { Err(output.to_owned()) }
    }

    /// The address on this machine that leads to the guest's [`FORWARDED_PORT`].
    pub fn forwarded(&self) -> SocketAddr {
        self.forwarded
    }

    /// Waits for the next line that begins like this, and returns the rest of it.
    ///
    /// # Panics
    /// If there is no such line in time, or the script ends first.
    #[track_caller]
    pub fn line(&mut self, beginning: &str, within: Duration) -> String {
        match self.next_line(beginning, within) {
            Ok(rest) => rest,
            Err(RecvTimeoutError::Timeout) => panic!("no `{beginning}` from the guest within {within:?}"),
            Err(RecvTimeoutError::Disconnected) => panic!("the guest ended before it sent `{beginning}`"),
        }
    }

    #[track_caller]
    fn next_line(&mut self, beginning: &str, within: Duration) -> Result<String, RecvTimeoutError> {
        let deadline = now() + within;
        loop {
            self.transcript.push(self.lines.recv_timeout(deadline.saturating_duration_since(now()))?);
            let line = self.transcript.last().expect("just pushed");
            if let Some(rest) = line.strip_prefix(beginning) {
                return Ok(rest.trim().to_owned());
            }
            assert!(
                !line.starts_with("GUEST ends"),
                "the guest's script ended before it sent `{beginning}`: {line}"
            );
        }
    }

    /// The same as [`Guest::line`], with the rest parsed as JSON.
    #[track_caller]
    pub fn json(&mut self, beginning: &str, within: Duration) -> serde_json::Value {
        let text = self.line(beginning, within);
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{beginning}: {error}: {text}"))
    }

    /// Sends a line to the script.
    #[track_caller]
    pub fn say(&mut self, line: &str) {
        writeln!(self.stdin, "{line}").and_then(|()| self.stdin.flush()).expect("the guest listens");
    }

    /// Waits until the script has succeeded and the guest is off.
    ///
    /// # Panics
    /// If the script fails, or either takes too long.
    #[track_caller]
    pub fn finish(mut self, within: Duration) {
        let status = self.line("GUEST ends", within);
        assert_eq!(status, "0", "the guest's script failed");
        let deadline = now() + within;
        while self.child.try_wait().expect("a child can be waited for").is_none() {
            assert!(now() < deadline, "the guest is not off within {within:?}");
            pause();
        }
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        // Nothing happens if it has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            self.transcript.extend(self.lines.try_iter());
            eprintln!("---- output of the guest:\n{}", self.transcript.join("\n"));
            for log in ["console.log", "qemu.log"] {
                let bytes = fs::read(self.dir.path().join(log)).unwrap_or_default();
                let text = String::from_utf8_lossy(&bytes).into_owned();
                let lines: Vec<_> = text.lines().collect();
                eprintln!(
                    "---- the end of its {log}:\n{}",
                    lines[lines.len().saturating_sub(100)..].join("\n")
                );
            }
        }
    }
}

fn qemu(kernel: &Path, initramfs: &Path, console: &Path, forwarded: SocketAddr) -> Command {
    let mut command = program("qemu-system-x86_64", &[]);
    // Turns off features that are not needed here and whose emulation is unreliable in some QEMU versions: la57, cx16,
    // and MSI-X (`vectors`), which may abort.
    command.args(["-accel", "tcg,thread=multi", "-cpu", "max,la57=off,cx16=off"]);
    command.args(["-M", "q35", "-m", "1024"]);
    command.args(["-nodefaults", "-no-user-config", "-display", "none", "-no-reboot"]);
    command.arg("-kernel").arg(kernel).arg("-initrd").arg(initramfs);
    command.args(["-append", "console=ttyS0 loglevel=6 panic=-1 nokaslr mitigations=off net.ifnames=0 audit=0 nowatchdog no_timer_check"]);
    command.arg("-serial").arg(format!("file:{}", console.display()));
    command.args(["-serial", "stdio"]);
    command.arg("-netdev").arg(format!("user,id=n0,hostfwd=tcp:{forwarded}-:{FORWARDED_PORT}"));
    command.args(["-device", "virtio-net-pci,netdev=n0,romfile=,vectors=0"]);
    command.args(["-device", "virtio-rng-pci,vectors=0"]);
    command
}
