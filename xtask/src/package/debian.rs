//! The Debian packages, from the control files in `deploy/debian` and `deploy/proxmox/debian`.

use super::{Contents, QUICK_COMPRESSION, glibc, tree};
use crate::workspace;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The services of Proxmox that start and stop guests.
const PROXMOX_SERVICES: [&str; 2] = ["pve-guests", "pve-ha-lrm"];

/// Writes the package `quoin` into `dir`.
pub(super) fn write(dir: &Path, contents: &Contents) -> Result<PathBuf, String> {
    let Contents { ref sources, ref program, version, level, .. } = *contents;
    let (root, architecture) = (dir.join("debian"), contents.architecture.name());
    tree::write_root(&root, contents, "vendor-completions")?;
    write_control(
        &root,
        &sources.join("deploy/debian"),
        &[("@VERSION@", version), ("@ARCHITECTURE@", architecture), ("@GLIBC@", &glibc::needed_by(program)?)],
    )?;
    build(&root, dir.join(format!("quoin_{version}_{architecture}.deb")), level)
}

/// The same for the package `quoin-proxmox`.
pub(super) fn write_proxmox(dir: &Path, contents: &Contents) -> Result<PathBuf, String> {
    let Contents { version, level, .. } = *contents;
    let sources = workspace::root().join("deploy/proxmox");
    let root = dir.join("proxmox");
    tree::copy(&sources.join("perl"), &root.join("usr/share/perl5"), 0o644)?;
    tree::copy(
        &workspace::root().join("LICENSE"),
        &root.join("usr/share/doc/quoin-proxmox/copyright"),
        0o644,
    )?;
    for service in PROXMOX_SERVICES {
        let drop_in = root.join(format!("usr/lib/systemd/system/{service}.service.d/quoin.conf"));
        tree::copy(&sources.join("quoin.conf"), &drop_in, 0o644)?;
    }
    write_control(&root, &sources.join("debian"), &[("@VERSION@", version)])?;
    build(&root, dir.join(format!("quoin-proxmox_{version}_all.deb")), level)
}

fn build(root: &Path, file: PathBuf, level: u8) -> Result<PathBuf, String> {
    tree::ignore_umask(root)?;
    let mut dpkg = Command::new("dpkg-deb");
    // Debian reads zstd only since Debian 12, but the tests' emulated machines unpack it several times as fast.
    dpkg.arg(if level == QUICK_COMPRESSION { "-Zzstd" } else { "-Zxz" }).arg(format!("-z{level}"));
    workspace::output(dpkg.args(["--root-owner-group", "--build"]).arg(root).arg(&file))?;
    Ok(file)
}

/// `values` replace the placeholders that differ between packages.
fn write_control(root: &Path, from: &Path, values: &[(&str, &str)]) -> Result<(), String> {
    let usage = workspace::output(Command::new("du").args(["--summarize", "--block-size=1024"]).arg(root))?;
    let into = root.join("DEBIAN");
    let scripts = ["postinst", "prerm", "postrm"].map(|name| (name, 0o755));
    for (name, mode) in scripts.into_iter().chain([("triggers", 0o644), ("conffiles", 0o644)]) {
        tree::copy_if_there(&from.join(name), &into.join(name), mode)?;
    }
    let control = workspace::read(&from.join("control"))?
        .replace("@KIBIBYTES@", usage.split_whitespace().next().unwrap_or_default());
    let control = values.iter().fold(control, |text, (placeholder, value)| text.replace(placeholder, value));
    workspace::write(&into.join("control"), control)
}
