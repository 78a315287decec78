//! One boot of an emulated machine. It has a kernel of its own, and commands reach it through a login with SSH.

use super::container::CONSOLE;
use super::{PATIENCE, network};
use crate::{program, run, target, until};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Its disk for a storage node.
pub(super) const DISK: &str = "/dev/vda";
const DISK_SIZE: &str = "4G";
/// Besides the usual, they spare the emulator work.
const KERNEL_OPTIONS: &str = "root=/dev/nvme0n1 rootwait rw console=ttyS0 loglevel=5 panic=-1 net.ifnames=0 nokaslr norandmaps \
    mitigations=off audit=0 apparmor=0 selinux=0 init_on_alloc=0 tsc=reliable nowatchdog no_timer_check cryptomgr.notests";

/// The systems that `cargo xtask tools` builds for emulated machines.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum System {
    /// A small one of this machine's release.
    Small,
    /// This release of Debian, with PostgreSQL, LVM, XFS, apt and needrestart.
    Debian(u32),
}

impl System {
    fn dir(self) -> PathBuf {
        let dir = target().join("quoin-tools").join(match self {
            Self::Small => "emulated".to_owned(),
            Self::Debian(release) => format!("emulated-{release}"),
        });
        assert!(dir.exists(), "{} does not exist: run `cargo xtask tools`", dir.display());
        dir
    }
}

/// Dropping it cuts the machine's power.
pub(super) struct Emulated {
    qemu: Child,
    number: u8,
    /// The socket of the one login that all commands share.
    login: PathBuf,
}

impl Emulated {
    /// Its disks are in `dir`, and are created at the first boot.
    pub(super) fn start(dir: &Path, number: u8, system: System) -> Self {
        let (system, name) = (system.dir(), network::name(number));
        if !dir.join("root.qcow2").exists() {
            let create = || program("qemu-img", &["create", "-f", "qcow2"]);
            run(
                create().args(["-F", "raw", "-b"]).arg(system.join("root.ext4")).arg(dir.join("root.qcow2")),
                PATIENCE,
            )
            .ok();
            run(create().arg(dir.join("disk.qcow2")).arg(DISK_SIZE), PATIENCE).ok();
            network::add_tap(&name);
        }
        let address = network::address(number);
        let mut qemu = program("qemu-system-x86_64", &[]);
        qemu.args(["-accel", "tcg,tb-size=512", "-cpu", "Westmere", "-M", "q35", "-m", "768"]);
        qemu.args(["-nodefaults", "-no-user-config", "-display", "none", "-no-reboot"]);
        qemu.arg("-kernel").arg(system.join("vmlinuz"));
        qemu.arg("-append").arg(format!("{KERNEL_OPTIONS} systemd.hostname={name} address={address}/24"));
        qemu.args([
            "-chardev",
            &format!("file,id=console,path={CONSOLE},append=on"),
            "-serial",
            "chardev:console",
        ]);
        // QEMU's own cache would be lost with it. The host's survives.
        qemu.args([
            "-drive",
            "file=root.qcow2,if=none,id=root,discard=unmap",
            "-device",
            "nvme,drive=root,serial=root",
        ]);
        qemu.args(["-drive", "file=disk.qcow2,if=none,id=disk,discard=unmap,detect-zeroes=unmap"]);
        qemu.args(["-device", "virtio-blk-pci,drive=disk,vectors=0", "-device", "virtio-rng-pci,vectors=0"]);
        qemu.args(["-netdev", &format!("tap,id=net,ifname={name},script=no,downscript=no")]);
        qemu.args([
            "-device",
            &format!("virtio-net-pci,netdev=net,mac={},romfile=,vectors=0", network::mac(number)),
        ]);
        let errors = File::options().create(true).append(true).open(dir.join(CONSOLE)).expect("a log");
        qemu.current_dir(dir).stdin(Stdio::null()).stderr(errors);
        Self { qemu: qemu.spawn().expect("QEMU"), number, login: dir.join("login") }
    }

    /// A command that runs these words as the machine's root.
    pub(super) fn enter(&self, words: &[&str]) -> Command {
        let quoted = words.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''")));
        let mut command = self.ssh();
        command.arg(quoted.collect::<Vec<_>>().join(" "));
        command
    }

    fn ssh(&self) -> Command {
        let mut command = program("ssh", &["-F", "/dev/null"]);
        for option in [
            "BatchMode=yes",
            "PubkeyAuthentication=no",
            "StrictHostKeyChecking=no",
            "UserKnownHostsFile=/dev/null",
            "KexAlgorithms=curve25519-sha256",
            "LogLevel=ERROR",
            "ControlMaster=auto",
            "ControlPersist=120",
            "ServerAliveInterval=60",
        ] {
            command.args(["-o", option]);
        }
        command.arg("-S").arg(&self.login).arg(format!("root@{}", network::address(self.number)));
        command
    }

    pub(super) fn log_out(&self) {
        // There may be no login.
        let _ = self.ssh().args(["-O", "exit"]).output();
    }

    #[track_caller]
    pub(super) fn until_off(&mut self, within: Duration) {
        until("the machine to switch off", within, || match self.qemu.try_wait() {
            Ok(Some(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}

impl Drop for Emulated {
    fn drop(&mut self) {
        // Nothing happens if it has already ended.
        let _ = self.qemu.kill();
        let _ = self.qemu.wait();
        self.log_out();
    }
}
