//! What a test does on one machine, and to it.

use super::container::{CONSOLE, Container};
use super::disk::Disk;
use super::emulated::{self, Emulated, System};
use super::{PATIENCE, network};
use crate::files::{entries, package};
use crate::processes::until_gone;
use crate::{Background, Ran, program, target, until};
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tempfile::TempDir;

/// A machine. Commands run as root, in its home directory.
pub struct Machine {
    number: u8,
    name: String,
    /// What it boots, if it is emulated.
    system: Option<System>,
    state: Mutex<State>,
    dir: TempDir,
}

#[derive(Default)]
struct State {
    /// It is dropped before the disks, whose numbers others may get then.
    boot: Option<Boot>,
    disks: Vec<Disk>,
}

enum Boot {
    Container(Container),
    Emulated(Emulated),
}

impl Machine {
    pub(super) fn new(number: u8, system: Option<System>) -> Self {
        // The usual place for temporary files may support neither overlays nor direct I/O.
        let dir = TempDir::with_prefix_in("machine-", target()).expect("a temporary directory");
        Self { number, name: network::name(number), system, state: Mutex::default(), dir }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How long a boot or a command may take.
    fn patience(&self) -> Duration {
        if self.system.is_some() { 2 * PATIENCE } else { PATIENCE }
    }

    /// Its host name, which all machines can resolve.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The address of its interface `host0`.
    pub fn address(&self) -> Ipv4Addr {
        network::address(self.number)
    }

    /// A command for one of its programs. Killing that command leaves the program running.
    #[track_caller]
    pub fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let words = [&[program], arguments].concat();
        match self.state().boot.as_ref().expect("the machine is on") {
            Boot::Container(container) => {
                let mut command = container.enter();
                command.args(words);
                command
            }
            Boot::Emulated(machine) => machine.enter(&words),
        }
    }

    /// Runs a script up to its first failure.
    #[track_caller]
    pub fn sh(&self, script: &str) -> Ran {
        self.run(&["sh", "-ec", script], Stdio::null())
    }

    /// The same with this standard input.
    #[track_caller]
    pub fn sh_with_input(&self, script: &str, input: &str) -> Ran {
        let file = tempfile::tempfile().expect("a temporary file");
        file.write_all_at(input.as_bytes(), 0).expect("room for the input");
        self.run(&["sh", "-ec", script], file.into())
    }

    /// Runs `quoin`.
    #[track_caller]
    pub fn quoin(&self, arguments: &[&str]) -> Ran {
        self.run(&[["quoin"].as_slice(), arguments].concat(), Stdio::null())
    }

    #[track_caller]
    fn run(&self, words: &[&str], input: Stdio) -> Ran {
        let seconds = self.patience().as_secs().to_string();
        let mut command =
            self.command("timeout", &[&["--verbose", "--kill-after=5", &seconds], words].concat());
        let ran = Background::start_with(&mut command, input, Stdio::piped()).finish(2 * self.patience());
        Ran { line: format!("on {}: {}", self.name, words.join(" ")), ..ran }
    }

    /// Repeats a script until it succeeds.
    #[track_caller]
    pub fn until(&self, script: &str) -> Ran {
        until(&format!("`{script}` on {}", self.name), self.patience(), || {
            let ran = self.sh(script);
            if ran.code == Some(0) { Ok(ran) } else { Err(ran.stdout + &ran.stderr) }
        })
    }

    /// The text of a file.
    #[track_caller]
    pub fn read(&self, path: &str) -> String {
        self.run(&["cat", path], Stdio::null()).ok().stdout
    }

    /// Writes a file that everybody can read, and creates its directory.
    #[track_caller]
    pub fn write(&self, path: &str, text: &str) {
        self.sh_with_input(&format!("umask 022; mkdir -p \"$(dirname '{path}')\"; cat >'{path}'"), text).ok();
    }

    /// Copies a file of the host to it.
    #[track_caller]
    pub fn upload(&self, from: &Path, to: &str) {
        let file = File::open(from).expect("a file to upload");
        self.run(&["sh", "-c", r#"cat >"$0""#, to], file.into()).ok();
    }

    /// What a unit has logged, in all boots.
    #[track_caller]
    pub fn journal(&self, unit: &str) -> String {
        self.sh(&format!("journalctl --sync; journalctl --output=cat --unit='{unit}'")).ok().stdout
    }

    /// Plugs in an empty disk, and returns its device. An emulated machine has just one, from the start.
    #[track_caller]
    pub fn add_disk(&self, bytes: u64) -> String {
        if self.system.is_some() {
            return emulated::DISK.to_owned();
        }
        let disk = Disk::create(self.dir.path().join(format!("disk-{}", self.disks().len())), bytes);
        let device = disk.device.clone();
        self.state().disks.push(disk);
        self.sh(&format!("sh /harness/disks.sh {device}; udevadm trigger --action=add --settle {device}"))
            .ok();
        device
    }

    /// Hands it one of the test's network interfaces, until it is switched off.
    #[track_caller]
    pub fn plug(&self, interface: &str) {
        let Some(Boot::Container(container)) = &self.state().boot else {
            panic!("{} is not a running container", self.name)
        };
        crate::run(
            &mut program("ip", &["link", "set", interface, "netns", &container.init.to_string()]),
            PATIENCE,
        )
        .ok();
    }

    /// The devices of its disks, in the order in which they were added.
    pub fn disks(&self) -> Vec<String> {
        self.state().disks.iter().map(|disk| disk.device.clone()).collect()
    }

    /// Gives each disk another device, while the machine is off.
    #[track_caller]
    pub fn rename_disks(&self) {
        let mut state = self.state();
        assert!(state.boot.is_none(), "{} is on", self.name);
        for disk in &mut state.disks {
            *disk = disk.renamed();
        }
    }

    /// Switches it on, and waits until its units have been started.
    #[track_caller]
    pub fn boot(&self) {
        self.power_on();
        self.until("systemctl is-active multi-user.target");
    }

    /// Switches it on, and does not wait.
    #[track_caller]
    pub fn power_on(&self) {
        self.switch_on(&self.disks());
    }

    /// Switches it on with its disks unplugged. It waits only until systemd answers, because units may wait for them.
    #[track_caller]
    pub fn boot_without_disks(&self) {
        self.switch_on(&[]);
        self.until("systemctl is-active systemd-journald");
    }

    #[track_caller]
    fn switch_on(&self, devices: &[String]) {
        let mut state = self.state();
        assert!(state.boot.is_none(), "{} is on", self.name);
        state.boot = Some(match self.system {
            Some(system) => Boot::Emulated(Emulated::start(self.dir.path(), self.number, system)),
            None => Boot::Container(Container::start(self.dir.path(), self.number, devices)),
        });
    }

    /// Shuts it down in an orderly way.
    #[track_caller]
    pub fn shut_down(&self) {
        // The shutdown may kill this command.
        self.sh("systemctl --no-block poweroff");
        self.until_off();
    }

    /// Waits for the end of its shutdown, which may also be the first half of a reboot.
    #[track_caller]
    pub fn until_off(&self) {
        match self.state().boot.as_mut().expect("the machine is on") {
            Boot::Container(container) => until_gone(container.init, PATIENCE),
            Boot::Emulated(machine) => machine.until_off(self.patience()),
        }
        self.kill();
    }

    /// Ends the login that an emulated machine's commands share. The next command logs in again.
    pub fn log_out(&self) {
        if let Some(Boot::Emulated(machine)) = &self.state().boot {
            machine.log_out();
        }
    }

    /// What its console has shown, in all boots if it is emulated.
    pub fn console(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.dir.path().join(CONSOLE)).unwrap_or_default()).into_owned()
    }

    /// Shuts it down, and boots it.
    #[track_caller]
    pub fn reboot(&self) {
        self.shut_down();
        self.boot();
    }

    /// Cuts it off, and kills all its processes.
    pub fn kill(&self) {
        self.state().boot = None;
    }

    /// Kills it, and boots a fresh system with the package. Its name, its address and its disks stay.
    pub fn reinstall(&self) {
        self.kill();
        for part in ["changes", "work"] {
            fs::remove_dir_all(self.dir.path().join(part)).expect("the old system is removed");
        }
        self.install(&package(".deb"));
    }

    pub(super) fn install(&self, package: &Path) {
        self.boot();
        self.write("/etc/hosts", &network::hosts());
        self.upload(package, "package");
        // Debian's rpm knows none of the packages that are installed.
        let is_rpm = package.extension().is_some_and(|end| end == "rpm");
        self.sh(&format!("{} --install package; rm package", if is_rpm { "rpm --nodeps" } else { "dpkg" }))
            .ok();
        if let Some(binary) = std::env::var_os("QUOIN_BINARY") {
            self.upload(Path::new(&binary), "/usr/bin/quoin");
        }
    }

    /// The end of its journal, also while it is off; or its console, if it has never come that far.
    fn log_tail(&self) -> String {
        if self.system.is_some() && self.state().boot.is_some() {
            let journal = self.command("timeout", &["30", "journalctl", "--lines=150"]).output();
            if let Some(journal) = journal.ok().filter(|journal| journal.status.success()) {
                return String::from_utf8_lossy(&journal.stdout).into_owned();
            }
        }
        let journal = entries(&self.dir.path().join("changes/var/log/journal"))
            .next()
            .and_then(|dir| program("journalctl", &["--lines=150", "--directory"]).arg(dir).output().ok());
        match journal {
            Some(output) => String::from_utf8_lossy(&output.stdout).into_owned(),
            None => self.console(),
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        eprintln!("---- {}\n{}", self.name, self.log_tail());
        if std::env::var_os("E2E_KEEP").is_some() {
            self.dir.disable_cleanup(true);
            eprintln!("kept {}", self.dir.path().display());
        }
    }
}
