//! The files that every kind of package has.

use super::{Contents, licenses};
use crate::workspace;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// What users may want to read, with the same paths as in the repository, so that links between pages work.
pub(super) const DOCUMENTS: [&str; 9] = [
    "README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "LICENSE",
    "docs",
    "deploy",
    "proto",
];

/// Like [`write`], for a package that also has files outside `/usr`.
pub(super) fn write_root(root: &Path, contents: &Contents, zsh: &str) -> Result<(), String> {
    write(&root.join("usr"), contents, zsh)?;
    // Empty, so that the package manager never touches what administrators put there.
    make_dir(&root.join("etc/quoin"))?;
    copy(&contents.sources.join("deploy/needrestart"), &root.join("etc/needrestart/conf.d"), 0o644)
}

/// Writes the files below `prefix`, which is `/usr` on a system. Its zsh looks for completions in `share/zsh` and this
/// directory.
pub(super) fn write(prefix: &Path, contents: &Contents, zsh: &str) -> Result<(), String> {
    let Contents { sources, program, native, .. } = contents;
    let share = prefix.join("share");
    copy(program, &prefix.join("bin/quoin"), 0o755)?;
    copy(&sources.join("deploy/faults"), &prefix.join("bin"), 0o755)?;
    copy(&sources.join("deploy/pacemaker"), &prefix.join("lib/ocf/resource.d/quoin"), 0o755)?;
    let manual = share.join("man/man1");
    make_dir(&manual)?;
    workspace::output(Command::new(native).arg("man-pages").arg(&manual))?;
    for (shell, dir, name) in [
        ("bash", "bash-completion/completions", "quoin"),
        ("zsh", &format!("zsh/{zsh}"), "_quoin"),
        ("fish", "fish/vendor_completions.d", "quoin.fish"),
    ] {
        let script = workspace::output(Command::new(native).args(["completions", shell]))?;
        let dir = share.join(dir);
        make_dir(&dir)?;
        fs::write(dir.join(name), script).map_err(|error| format!("{}: {error}", dir.display()))?;
    }
    copy(&sources.join("deploy/systemd"), &prefix.join("lib/systemd/system"), 0o644)?;
    copy(&sources.join("deploy/udev"), &prefix.join("lib/udev/rules.d"), 0o644)?;
    copy(&sources.join("deploy/firewalld"), &prefix.join("lib/firewalld/services"), 0o644)?;
    // The sources may be those of the last release, which has other scripts.
    let scripts = sources.join("deploy/fstab");
    for script in fs::read_dir(&scripts).map_err(workspace::at(&scripts))? {
        let name = script.map_err(workspace::at(&scripts))?.file_name();
        let dir = match name.to_str() {
            Some("mount.quoin") => "sbin",
            Some("quoin-fstab-generator") => "lib/systemd/system-generators",
            _ => "lib/quoin",
        };
        copy(&scripts.join(&name), &prefix.join(dir).join(&name), 0o755)?;
    }
    let documents = share.join("doc/quoin");
    DOCUMENTS.iter().try_for_each(|name| copy(&sources.join(name), &documents.join(name), 0o644))?;
    workspace::write(&documents.join(licenses::FILE), &contents.licenses)
}

/// Gives all files modes that do not depend on who builds them, and are not set-user-ID.
pub(crate) fn ignore_umask(root: &Path) -> Result<(), String> {
    workspace::run(Command::new("chmod").args(["-R", "u=rwX,go=rX,a-s"]).arg(root))
}

pub(crate) fn make_dir(path: &Path) -> Result<(), String> {
    fs::create_dir_all(path).map_err(|error| format!("{}: {error}", path.display()))
}

/// Like [`copy`], for what not all packages have.
pub(super) fn copy_if_there(from: &Path, to: &Path, mode: u32) -> Result<(), String> {
    if from.exists() { copy(from, to, mode) } else { Ok(()) }
}

/// Copies a file, or a directory with all that is in it.
pub(super) fn copy(from: &Path, to: &Path, mode: u32) -> Result<(), String> {
    if from.is_dir() {
        let entries: io::Result<Vec<_>> = fs::read_dir(from).and_then(Iterator::collect);
        let mut entries = entries.map_err(|error| format!("{}: {error}", from.display()))?.into_iter();
        return entries.try_for_each(|entry| copy(&entry.path(), &to.join(entry.file_name()), mode));
    }
    to.parent().map_or(Ok(()), make_dir)?;
    fs::copy(from, to)
        .and_then(|_| fs::set_permissions(to, fs::Permissions::from_mode(mode)))
        .map_err(|error| format!("copying {} to {}: {error}", from.display(), to.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_is_where_a_system_looks_for_it() {
        let dir = std::env::temp_dir().join(format!("quoin-xtask-tree-{}", std::process::id()));
        make_dir(&dir).unwrap();
        let program = dir.join("program");
        let script = "#!/bin/sh\nif [ $1 = man-pages ]; then echo page >$2/quoin.1; else echo $2; fi\n";
        fs::write(&program, script).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        let contents = Contents {
            sources: workspace::root(),
            version: "1",
            architecture: crate::architecture::Architecture::Arm64,
            program: program.clone(),
            native: program,
            licenses: String::new(),
            level: 1,
        };
        write(&dir.join("usr"), &contents, "vendor-completions").unwrap();
        let read = |path: &str| fs::read_to_string(dir.join("usr").join(path)).unwrap();
        assert_eq!((read("bin/quoin").as_str(), read("share/man/man1/quoin.1").as_str()), (script, "page\n"));
        assert_eq!(read("share/bash-completion/completions/quoin"), "bash\n");
        assert_eq!(read("share/zsh/vendor-completions/_quoin"), "zsh\n");
        assert_eq!(read("share/fish/vendor_completions.d/quoin.fish"), "fish\n");
        for path in [
            "usr/bin/quoin-faults-ssh",
            "usr/bin/quoin-faults-kubectl",
            "usr/lib/ocf/resource.d/quoin/volume",
            "usr/lib/systemd/system-generators/quoin-fstab-generator",
            "usr/sbin/mount.quoin",
        ] {
            assert_eq!(fs::metadata(dir.join(path)).unwrap().permissions().mode() & 0o777, 0o755);
        }
        assert!(read("lib/systemd/system/quoin-gateway.socket").contains("ListenStream"));
        assert!(
            read("share/doc/quoin/README.md").contains("docs/")
                && !read("share/doc/quoin/LICENSE").is_empty()
        );
        fs::remove_dir_all(&dir).unwrap();
    }
}
