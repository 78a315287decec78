//! A guest with an arm64 processor and pages of 16 KiB, like a Raspberry Pi 5. It has one disk and no network.

use super::archive::Archive;
use super::image::{MAIN, modules, read, within};
use super::{BEGINS, BOOT, Guest, SHELL};
use crate::command::{program, target};
use crate::files::{entries, find};
use crate::roles::free_address;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

const MODULES: [&str; 7] = ["virtio_pci", "virtio_blk", "virtio-rng", "crc32c_generic", "ext4", "xfs", "nbd"];

const INIT: &str = r"#!/busybox/busybox sh
export PATH=/usr/bin:/busybox HOME=/ LC_ALL=C
/busybox/busybox --install -s /busybox
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t sysfs sys /sys
mkdir /dev/shm; mount -t tmpfs shm /dev/shm; mount -t tmpfs run /run
for module in /modules/*; do insmod $module; done
ip link set lo up
ln -sf ttyS0 /dev/ttyS1
";

impl Guest {
    /// Like [`Guest::boot_shell`], with the files below `root` as its system, and the file `disk` as `/dev/vda`.
    #[track_caller]
    pub fn boot_arm64(root: &Path, disk: &Path, script: &str) -> Self {
        let dir = tempfile::Builder::new().prefix("quoin-guest-").tempdir().expect("a temporary directory");
        let (tools, initramfs) = (target().join("quoin-tools/arm64"), dir.path().join("initramfs"));
        write_initramfs(&initramfs, &tools, root, script).expect("an initramfs");
        let kernel = find(&tools.join("linux/boot"), |name| name.starts_with("vmlinuz-")).expect("a kernel");
        let mut qemu =
            program("qemu-system-aarch64", &["-M", "virt", "-cpu", "cortex-a76", "-smp", "2", "-m", "4096"]);
        qemu.args(["-nodefaults", "-no-user-config", "-display", "none", "-no-reboot"]);
        qemu.arg("-kernel").arg(kernel).arg("-initrd").arg(initramfs);
        qemu.args(["-append", "console=ttyAMA0 loglevel=6 panic=-1 mitigations=off norandmaps"]);
        qemu.arg("-serial").arg(format!("file:{}", dir.path().join("console.log").display()));
        qemu.args([
            "-chardev",
            "stdio,id=test",
            "-device",
            "pci-serial,chardev=test",
            "-device",
            "virtio-rng-pci",
        ]);
        qemu.arg("-drive").arg(format!("file={},format=raw,if=virtio", disk.display()));
        let mut guest = Self::launch(&mut qemu, free_address(), dir);
        guest.line(BEGINS, 3 * BOOT);
        guest
    }
}

fn write_initramfs(file: &Path, tools: &Path, root: &Path, script: &str) -> io::Result<()> {
    let mut archive = Archive::new(BufWriter::new(File::create(file)?));
    add_tree(&mut archive, root, root)?;
    archive.file("busybox/busybox", &read(&tools.join("busybox-static/bin/busybox")))?;
    // Busybox's shell would prefer its own programs to those of the system.
    archive.file("init", [INIT, &MAIN.replace("sh -e", "dash -e")].concat().as_bytes())?;
    archive.file("script", [script, SHELL].concat().as_bytes())?;
    let (all, mut order) = (within(&tools.join("linux"), "lib/modules"), Vec::new());
    MODULES.iter().for_each(|module| modules(&all, module, &mut order));
    for (place, (name, content)) in order.iter().enumerate() {
        archive.file(&format!("modules/{place:02}-{name}.ko"), content)?;
    }
    archive.finish()
}

fn add_tree(archive: &mut Archive<impl Write>, root: &Path, dir: &Path) -> io::Result<()> {
    entries(dir).try_for_each(|path| {
        let name = path.strip_prefix(root).expect("it is below the root").to_string_lossy();
        match path.read_link() {
            Ok(target) => archive.link(&name, &target.to_string_lossy()),
            Err(_) if path.is_dir() => archive.directory(&name).and_then(|()| add_tree(archive, root, &path)),
            Err(_) => archive.file(&name, &read(&path)),
        }
    })
}
