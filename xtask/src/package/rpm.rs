//! The RPM, from `deploy/rpm/quoin.spec`. It has the files and the scripts of the Debian package.

use super::{Contents, glibc, tree};
use crate::workspace;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Writes the package into `dir`.
pub(super) fn write(dir: &Path, contents: &Contents) -> Result<PathBuf, String> {
    let Contents { sources, version, level, .. } = contents;
    let (top, machine) = (dir.join("rpm"), contents.architecture.machine());
    tree::write_root(&top.join("SOURCES"), contents, "site-functions")?;
    tree::ignore_umask(&top)?;
    let mut spec = workspace::read(&sources.join("deploy/rpm/quoin.spec"))?
        .replace("@VERSION@", version)
        .replace("@GLIBC@", &glibc::needed_by(&contents.program)?);
    for name in ["postinst", "prerm", "postrm"] {
        let script = workspace::read(&sources.join("deploy/debian").join(name))?;
        spec = spec.replace(&format!("@{}@", name.to_uppercase()), &script.replace('%', "%%"));
    }
    workspace::write(&top.join("quoin.spec"), spec)?;
    let name = format!("quoin-{version}-1.{machine}.rpm");
    let mut rpmbuild = Command::new("rpmbuild");
    // rpmbuild does not quote paths, and that of the checkout may have spaces.
    let top_alias = std::env::temp_dir().join(format!("quoin-rpm-{}", std::process::id()));
    std::os::unix::fs::symlink(&top, &top_alias).map_err(workspace::at(&top_alias))?;
    for definition in [
        format!("_topdir {}", top_alias.display()),
        "_dbpath %{_topdir}/database".to_owned(),
        format!("_rpmfilename {name}"),
        format!("_binary_payload w{level}.zstdio"),
    ] {
        rpmbuild.args(["--define", &definition]);
    }
    let built = workspace::output(
        rpmbuild.args(["-bb", "--target", &format!("{machine}-linux"), "quoin.spec"]).current_dir(&top),
    );
    std::fs::remove_file(&top_alias).map_err(workspace::at(&top_alias))?;
    built?;
    tree::copy(&top.join("RPMS"), dir, 0o644)?;
    Ok(dir.join(name))
}
