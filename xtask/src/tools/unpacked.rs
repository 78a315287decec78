//! Programs that are unpacked in cargo's build directory, because they cannot be installed: without root, or with other
//! versions of their dependencies on the system. They use their own libraries, except for the system's C library.

use super::apt::{Apt, Suite};
use crate::workspace::{self, at};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Where packages have their programs.
const PROGRAM_DIRS: [&str; 4] = ["usr/bin", "usr/sbin", "bin", "sbin"];
/// The C library must match the loader, which is the system's.
const C_LIBRARY: &str = "libc6_";
/// What is left out of the packages.
const UNUSED: [&str; 4] = ["usr/share/doc", "usr/share/man", "usr/share/locale", "usr/bin/iscsi-test-cu"];

/// The directory with a script for each unpacked program. The end-to-end tests also look here.
pub(super) fn programs() -> PathBuf {
    super::dir().join("bin")
}

/// Downloads and unpacks these packages with all their dependencies, and writes scripts for these programs.
pub(super) fn provide(packages: &[&str], names: &[&str]) -> Result<(), String> {
    provide_in(&super::dir(), Suite::Release, packages, names)
}

/// The same as [`provide`] in a folder of their own, where the programs do not hide the system's. Does nothing if they
/// are there.
pub(super) fn provide_apart(folder: &str, packages: &[&str], names: &[&str]) -> Result<(), String> {
    let dir = workspace::target().join(folder);
    let (list, wanted) = (dir.join("contents"), [packages.join(" "), names.join(" ")].join("\n"));
    if fs::read_to_string(&list).is_ok_and(|found| found == wanted) {
        return Ok(());
    }
    println!("unpacking programs in {}", dir.display());
    provide_in(&dir, Suite::Release, packages, names)
        .map_err(|reason| format!("cannot unpack Debian's {}: {reason}", packages.join(", ")))?;
    fs::write(&list, wanted).map_err(at(&list))
}

/// Unpacks packages in `DIR/root`, and writes the scripts to `DIR/bin`.
pub(super) fn provide_in(dir: &Path, suite: Suite, packages: &[&str], names: &[&str]) -> Result<(), String> {
    let files = Apt::new(suite)?.download_all(packages)?;
    let (root, scripts) = (dir.join("root"), dir.join("bin"));
    fs::create_dir_all(&root).map_err(at(&root))?;
    for file in &files {
        if !file.file_name().is_some_and(|name| name.to_string_lossy().starts_with(C_LIBRARY)) {
            unpack(file, &root)?;
        }
        // The file is no longer needed. If it stays, it is only unpacked again.
        let _ = fs::remove_file(file);
    }
    write_scripts(&root, &scripts, names).map_err(at(&scripts))
}

fn unpack(package: &Path, root: &Path) -> Result<String, String> {
    let mut shell = Command::new("bash");
    shell.args(["-o", "pipefail", "-c", r#"dpkg-deb --fsys-tarfile "$0" | tar -x "$@""#]).arg(package);
    workspace::output(shell.arg("-C").arg(root).args(UNUSED.map(|path| format!("--exclude=./{path}"))))
}

fn write_scripts(root: &Path, into: &Path, names: &[&str]) -> io::Result<()> {
    let mut dirs = BTreeSet::new();
    library_dirs(root, root, &mut dirs)?;
    let libraries = dirs.iter().map(|dir| format!("$root/{dir}")).collect::<Vec<_>>().join(":");
    fs::create_dir_all(into)?;
    for name in names {
        let Some(dir) = PROGRAM_DIRS.iter().find(|dir| root.join(dir).join(name).is_file()) else { continue };
        let path = into.join(name);
        fs::write(&path, script(&format!("{dir}/{name}"), &libraries))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// The text of a script that finds everything relative to itself, so that the directory may be moved. Since Debian
/// 13, QEMU would look for its drivers among the system's.
fn script(program: &str, libraries: &str) -> String {
    let drivers = format!("$root/usr/lib/{}-linux-gnu/qemu", std::env::consts::ARCH);
    format!(
        "#!/bin/sh\nroot=${{0%/*}}/../root\nexport QEMU_MODULE_DIR=\"{drivers}\"\n\
         LD_LIBRARY_PATH=\"{libraries}\" exec \"$root/{program}\" \"$@\"\n"
    )
}

/// Collects the directories with shared libraries, as paths from the root.
fn library_dirs(root: &Path, dir: &Path, found: &mut BTreeSet<String>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            library_dirs(root, &entry.path(), found)?;
            continue;
        }
        let name = entry.file_name();
        let name = name.to_string_lossy();
        // systemd's own libraries have their version before the suffix.
        if name.starts_with("lib") && (name.contains(".so.") || name.starts_with("libsystemd-")) {
            let from_root = dir.strip_prefix(root).unwrap_or(dir);
            found.insert(from_root.display().to_string());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unpacked_program_uses_its_own_libraries_even_after_a_move() {
        let place = std::env::temp_dir().join(format!("quoin-xtask-unpacked-{}", std::process::id()));
        let root = place.join("root");
        let (programs, libraries) = (root.join("usr/sbin"), root.join("usr/lib/one/two"));
        fs::create_dir_all(&programs).unwrap();
        fs::create_dir_all(&libraries).unwrap();
        fs::write(libraries.join("libown.so.1"), "").unwrap();
        let drivers = root.join(format!("usr/lib/{}-linux-gnu/qemu", std::env::consts::ARCH));
        fs::create_dir_all(&drivers).unwrap();
        fs::write(drivers.join("block-iscsi.so"), "").unwrap();
        let say = "#!/bin/sh\necho \"$1\"; ls \"$LD_LIBRARY_PATH\"; ls \"$QEMU_MODULE_DIR\"\n";
        fs::write(programs.join("say"), say).unwrap();
        fs::set_permissions(programs.join("say"), fs::Permissions::from_mode(0o755)).unwrap();
        write_scripts(&root, &place.join("bin"), &["say", "gone"]).unwrap();
        let moved = place.with_extension("moved");
        fs::rename(&place, &moved).unwrap();
        let said = workspace::output(Command::new(moved.join("bin/say")).arg("two words"));
        assert_eq!(said.as_deref(), Ok("two words\nlibown.so.1\nblock-iscsi.so\n"));
        assert!(!moved.join("bin/gone").exists());
        fs::remove_dir_all(&moved).unwrap();
    }
}
