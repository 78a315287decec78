//! The packages that `cargo xtask package` builds.

use crate::PATIENCE;
use quoin_e2e::files::{find, package};
use quoin_e2e::manual::{example, shell};
use quoin_e2e::{Cluster, Dev, program, run, target};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Starts a cluster with this program, and uses and backs up its volume.
fn runs(program: PathBuf) {
    let mut dev = Dev::start_program(program, &[]);
    let mut volume = dev.nbd();
    volume.write(0, &[7; 4096]).unwrap();
    assert_eq!(volume.read(0, 4096).unwrap(), [7; 4096]);
    dev.quoin(&["backup", "create", "vol1"]).ok();
    drop(volume);
    dev.interrupt().ok();
}

#[test]
fn a_cluster_runs_from_the_tarball_that_is_installed_by_the_manual() {
    let dir = tempfile::tempdir().unwrap();
    let (tarball, unpacked) = (package("-linux.tar.gz"), dir.path().join("usr"));
    std::os::unix::fs::symlink(&tarball, dir.path().join(tarball.file_name().unwrap())).unwrap();
    let script =
        example("deploy/README.md", "tar --extract").replace("=/usr ", "=usr ").replace(" /etc/", " etc/");
    // These two would change this machine.
    shell(dir.path(), &format!("useradd() {{ :; }}; systemctl() {{ :; }}; mkdir usr\n{script}"), PATIENCE)
        .ok();
    for file in [
        "share/man/man1/quoin-status.1",
        "share/doc/quoin/README.md",
        "share/doc/quoin/deploy/config/mover.toml",
        "share/doc/quoin/deploy/config/nbd-access.toml",
        "lib/systemd/system/quoin-attach-daemon.service",
        "lib/systemd/system/quoin-alerts.timer",
        "lib/ocf/resource.d/quoin/volume",
        "lib/systemd/system/quoin-console.service",
        "lib/systemd/system/quoin-gateway.service",
        "lib/systemd/system/quoin-mover.service",
        "lib/udev/rules.d/58-quoin.rules",
    ] {
        assert!(unpacked.join(file).is_file(), "{file}");
    }
    runs(unpacked.join("bin/quoin"));
}

/// A small system with a shell and dpkg's files, where packages can be installed without changing this machine.
struct System(TempDir);

impl System {
    fn new() -> Self {
        let this = Self(tempfile::tempdir().unwrap());
        let busybox = find(&target().join("quoin-guest"), |name| name.starts_with("busybox-static_"));
        let busybox = busybox.expect("`cargo xtask tools` downloads busybox");
        run(program("dpkg-deb", &["-x"]).arg(busybox).arg(this.path("")), PATIENCE).ok();
        for dir in ["var/lib/dpkg/info", "var/lib/dpkg/updates", "usr/sbin", "var/lib/quoin"] {
            fs::create_dir_all(this.path(dir)).unwrap();
        }
        fs::write(this.path("var/lib/dpkg/status"), "").unwrap();
        let busybox = if this.path("bin/busybox").exists() { "/bin/busybox" } else { "/usr/bin/busybox" };
        for name in ["sh", "rm", "rmdir", "echo", "find", "grep"] {
            fs::create_dir_all(this.path("bin")).unwrap();
            std::os::unix::fs::symlink(busybox, this.path("bin").join(name)).unwrap();
        }
        // Busybox has neither. `useradd` leaves a note, which `getent` finds.
        this.script("usr/sbin/useradd", "echo \"$@\" >>/users");
        this.script("usr/sbin/getent", "grep -q quoin /users 2>/dev/null");
        this
    }

    fn script(&self, path: &str, text: &str) {
        let path = self.path(path);
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    /// Runs dpkg, as root of its own user namespace if this is not root, and returns what it and the package say.
    fn dpkg(&self, action: &str, package: &Path) -> String {
        let is_root = rustix::process::geteuid().is_root();
        let mut command = if is_root { program("dpkg", &[]) } else { program("unshare", &["-r", "dpkg"]) };
        // The package's dependencies are not in this system.
        command
            .arg(format!("--root={}", self.0.path().display()))
            .args(["--force-depends", action])
            .arg(package);
        let ran = run(&mut command, PATIENCE).ok();
        ran.stdout + &ran.stderr
    }
}

#[test]
fn a_cluster_runs_from_the_debian_package_which_keeps_configuration_and_data() {
    let (system, package) = (System::new(), package(".deb"));
    system.dpkg("--install", &package);
    let users = fs::read_to_string(system.path("users")).unwrap();
    assert!(users.contains("--system") && users.lines().count() == 1, "{users}");
    runs(system.path("usr/bin/quoin"));

    let (configuration, data) = (system.path("etc/quoin/gateway.toml"), system.path("var/lib/quoin/data"));
    let keys =
        ["offsite.key", "ca.pem", "keys/tenant", "other/other.key", "backups", "tenants/a", "key.toml"]
            .map(|path| system.path("etc/quoin").join(path));
    for path in keys.iter().chain([&configuration, &data]) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "mine").unwrap();
    }
    let said = system.dpkg("--install", &package);
    assert!(said.contains("quoin status --wait"), "an upgrade says that services must be restarted: {said}");
    system.dpkg("--remove", Path::new("quoin"));
    assert!(!system.path("usr/bin/quoin").exists());
    assert!(configuration.exists() && data.exists());
    let said = system.dpkg("--purge", Path::new("quoin"));
    assert!(said.contains("was kept") && !configuration.exists());
    for path in keys.iter().chain([&data]) {
        assert_eq!(fs::read_to_string(path).unwrap(), "mine");
    }
}

/// Otherwise an older system would install a program that cannot start there.
#[test]
fn the_debian_package_asks_for_the_c_library_that_its_program_needs() {
    let dir = tempfile::tempdir().unwrap();
    run(program("dpkg-deb", &["-x"]).arg(package(".deb")).arg(dir.path()), PATIENCE).ok();
    let mut objdump = Command::new("objdump");
    let symbols = run(objdump.arg("-T").arg(dir.path().join("usr/bin/quoin")), PATIENCE).ok().stdout;
    let versions = symbols.split("GLIBC_2.").skip(1).map(|rest| {
        rest.split(|byte: char| !byte.is_ascii_digit()).next().and_then(|minor| minor.parse::<u32>().ok())
    });
    let minor = versions.max().flatten().expect("a version of glibc");
    let depends =
        run(program("dpkg-deb", &["--field"]).arg(package(".deb")).arg("Depends"), PATIENCE).ok().stdout;
    let declared =
        depends.split_once("libc6 (>= 2.").and_then(|(_, rest)| rest.split(')').next()?.parse().ok());
    assert!(
        declared >= Some(minor),
        "the program needs glibc 2.{minor}, but the package depends on {depends}"
    );
}
