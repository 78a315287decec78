//! The guest's kernel and its initramfs.

use super::archive::Archive;
use super::{Client, debian, initiator};
use crate::command::{binary, program, run, target};
use crate::files::{entries, find};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The kernel modules that tests need: for the network card, the random source, XFS and NBD. Their dependencies are
/// added.
const MODULES: [&str; 5] = ["virtio_pci", "virtio_net", "virtio-rng", "xfs", "nbd"];
/// Programs of this machine that are copied into the guest. Busybox has the others.
const PROGRAMS: [&str; 15] = [
    "mkfs.ext4",
    "e2fsck",
    "blkid",
    "blkdiscard",
    "mount",
    "umount",
    "fstrim",
    "fsfreeze",
    "dd",
    "setpriv",
    "resize2fs",
    "mkfs.xfs",
    "xfs_growfs",
    "socat",
    "unshare",
];
/// The longest time that any program called here may take.
const PATIENCE: Duration = Duration::from_secs(60);

/// The guest's `/init`: prepares the system.
const INIT: &str = r"#!/bin/busybox sh
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/ LC_ALL=C
/bin/busybox mkdir -p /dev /proc /sys /run /tmp /mnt /usr/sbin /usr/bin /sbin
/bin/busybox --install -s /bin
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t sysfs sys /sys
mount -t tmpfs run /run; mount -t tmpfs tmp /tmp
while read -r module; do [ $module = nbd ] || insmod /modules/$module.ko; done </modules/order
ip link set lo up; ip addr add 10.0.2.15/24 dev eth0; ip link set eth0 up; ip route add default via 10.0.2.2
";

/// Runs the script. Its error output goes to the console, because logs and progress lines would break into the lines
/// that the test waits for.
pub(super) const MAIN: &str = r#"
exec </dev/ttyS1 >/dev/ttyS1 2>&1
stty raw -echo
echo "GUEST begins"
sh -e /script 2>/dev/console
echo "GUEST ends $?"
stty raw # waits until that line is sent
sync
busybox poweroff -f
"#;

/// The Debian packages for a guest.
pub(super) struct Packages {
    kernel: PathBuf,
    busybox: PathBuf,
}

/// Finds the packages that `cargo xtask tools` has downloaded. Picks the oldest kernel that has at least this version.
///
/// # Panics
/// If a package is missing.
pub(super) fn packages(at_least: (u32, u32)) -> Packages {
    let dir = target().join("quoin-guest");
    let kernels = entries(&dir).filter_map(|path| Some((version(path.file_name()?.to_str()?)?, path)));
    let kernel = kernels.filter(|(version, _)| *version >= at_least).min().map(|(_, path)| path);
    kernel
        .zip(find(&dir, |name| name.starts_with("busybox-static_")))
        .map(|(kernel, busybox)| Packages { kernel, busybox })
        .unwrap_or_else(|| {
            let (major, minor) = at_least;
            panic!(
                "no kernel {major}.{minor} or newer for the guest in {}: `cargo xtask tools` downloads it",
                dir.display()
            )
        })
}

/// The version in a name like `linux-image-6.1.0-…`.
fn version(name: &str) -> Option<(u32, u32)> {
    let mut numbers = name.strip_prefix("linux-image-")?.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

/// The directory with the content of both packages. They are unpacked only once, because that takes longer than a boot.
fn unpacked(packages: &Packages) -> PathBuf {
    // Tests in other processes may want the same kernel.
    let turn = File::open(&packages.kernel).expect("a package");
    turn.lock().expect("a lock");
    let parent = target().join("quoin-guest/unpacked");
    let dir = parent.join(packages.kernel.file_stem().expect("a package's name"));
    if !dir.exists() {
        fs::create_dir_all(&parent).expect("a directory");
        let new = tempfile::tempdir_in(parent).expect("a directory");
        // Newer kernels have their files in two further packages.
        let name = packages.kernel.file_name().expect("a package's name").to_string_lossy();
        let parts =
            ["binary", "modules"].map(|part| packages.kernel.with_file_name(name.replace("image", part)));
        for package in parts.iter().filter(|part| part.exists()).chain([&packages.kernel, &packages.busybox])
        {
            run(program("dpkg-deb", &["-x"]).arg(package).arg(new.path()), PATIENCE).ok();
        }
        fs::rename(new.keep(), &dir).expect("a new name");
    }
    dir
}

/// Writes the initramfs, and returns the kernel's path.
///
/// # Panics
/// If something is missing.
pub(super) fn build(packages: &Packages, client: Client, script: &str, initramfs: &Path) -> PathBuf {
    let unpacked = unpacked(packages);
    let out = BufWriter::new(File::create(initramfs).expect("an image"));
    let mut archive = Archive::new(out);
    let written = (|| {
        // Debian 12's programs look for their plugins and helpers in these, and later ones below `usr`.
        for dir in ["lib", "sbin"] {
            archive.directory(&format!("usr/{dir}"))?;
            archive.link(dir, &format!("usr/{dir}"))?;
        }
        archive.file("bin/busybox", &read(&within(&unpacked, "bin/busybox")))?;
        let is_debian = matches!(client, Client::Debian(_));
        let next = if is_debian { debian::SWITCH } else { ". /main" };
        archive.file("init", [INIT, next].concat().as_bytes())?;
        archive.file("main", MAIN.as_bytes())?;
        archive.file("script", script.as_bytes())?;
        let (all, mut order) = (within(&unpacked, "lib/modules"), Vec::new());
        MODULES.iter().for_each(|module| modules(&all, module, &mut order));
        if client == Client::Iscsi {
            initiator::MODULES.iter().for_each(|module| modules(&all, module, &mut order));
        }
        if matches!(client, Client::Virtio(_)) {
            modules(&all, "virtio_blk", &mut order);
        }
        let names: Vec<_> = order.iter().map(|(name, _)| format!("{name}\n")).collect();
        archive.file("modules/order", names.concat().as_bytes())?;
        if is_debian {
            debian::MODULES.iter().for_each(|module| modules(&all, module, &mut order));
        }
        for (name, content) in &order {
            archive.file(&format!("modules/{name}.ko"), content)?;
        }
        let mut libraries = BTreeSet::new();
        for name in PROGRAMS.into_iter().filter(|_| matches!(client, Client::Quoin | Client::Iscsi)) {
            let path = which(name);
            let real = path.canonicalize().expect("a program that was found");
            archive.file(&format!("usr/sbin/{name}"), &read(&real))?;
            libraries.extend(libraries_of(&real, &[]));
        }
        match client {
            Client::Quoin | Client::Debian(_) => {
                archive.file("usr/bin/quoin", &read(&binary()))?;
                libraries.extend(libraries_of(&binary(), &[]));
            }
            Client::Iscsi => initiator::add(&mut archive)?,
            Client::Virtio(_) => {}
        }
        for library in libraries {
            archive.file(library.trim_start_matches('/'), &read(Path::new(&library)))?;
        }
        archive.link("etc/mtab", "/proc/self/mounts")?;
        archive.finish()
    })();
    written.unwrap_or_else(|error: std::io::Error| panic!("{}: {error}", initramfs.display()));
    find(&unpacked.join("boot"), |name| name.starts_with("vmlinuz-"))
        .or_else(|| {
            entries(&within(&unpacked, "lib/modules")).find_map(|dir| find(&dir, |name| name == "vmlinuz"))
        })
        .expect("a kernel in its package")
}

/// A path in the unpacked packages. Newer packages have everything below `usr`.
pub(super) fn within(unpacked: &Path, path: &str) -> PathBuf {
    let old = unpacked.join(path);
    if old.exists() { old } else { unpacked.join("usr").join(path) }
}

pub(super) fn read(path: &Path) -> Vec<u8> {
    fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Adds a module to `order` after its dependencies, each only once. A module that is built into the kernel has no file.
pub(super) fn modules(root: &Path, name: &str, order: &mut Vec<(String, Vec<u8>)>) {
    let Some(path) = module(root, name) else { return };
    let content = if path.extension().is_some_and(|end| end == "xz") {
        let dir = tempfile::tempdir().expect("a directory");
        let packed = dir.path().join("module.xz");
        fs::copy(&path, &packed).expect("a copy");
        run(program("xz", &["--decompress"]).arg(&packed), PATIENCE).ok();
        read(&packed.with_extension(""))
    } else {
        read(&path)
    };
    let depends = information(&content, "depends=");
    depends.split(',').filter(|name| !name.is_empty()).for_each(|name| modules(root, name, order));
    if order.iter().all(|(there, _)| there != name) {
        order.push((name.to_owned(), content));
    }
}

/// The file of a module. In module names, `-` and `_` are the same.
fn module(dir: &Path, name: &str) -> Option<PathBuf> {
    let wanted = name.replace('-', "_");
    fs::read_dir(dir).into_iter().flatten().flatten().find_map(|entry| {
        let path = entry.path();
        if path.is_dir() {
            return module(&path, name);
        }
        let file = path.file_name()?.to_str()?.replace('-', "_");
        let is_it = [".ko", ".ko.xz"].iter().any(|end| file.strip_suffix(end) == Some(&wanted));
        is_it.then_some(path)
    })
}

/// A value of a module's `.modinfo`: NUL-terminated `key=value`.
fn information(module: &[u8], key: &str) -> String {
    let entry = module.split(|byte| *byte == 0).find_map(|entry| entry.strip_prefix(key.as_bytes()));
    String::from_utf8_lossy(entry.unwrap_or_default()).into_owned()
}

fn which(name: &str) -> PathBuf {
    let path = std::env::var("PATH").unwrap_or_default() + ":/usr/local/sbin:/usr/sbin:/sbin";
    let found = std::env::split_paths(&path).map(|dir| dir.join(name)).find(|path| path.is_file());
    found.unwrap_or_else(|| panic!("the program {name} is missing: `cargo xtask tools` installs it"))
}

/// The shared libraries of a program, including the loader, according to `ldd`. It searches `first` before the system.
pub(super) fn libraries_of(program_path: &Path, first: &[PathBuf]) -> Vec<String> {
    let first = std::env::join_paths(first).expect("paths without colons");
    let said = run(program("ldd", &[]).arg(program_path).env("LD_LIBRARY_PATH", first), PATIENCE).ok().stdout;
    said.split_whitespace().filter(|word| word.starts_with('/')).map(str::to_owned).collect()
}
