//! Programs from conda-forge: Debian does not have them, and compiling them would take minutes.

use super::{pip, system};
use crate::workspace;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const ACTIONLINT: Program = Program { name: "actionlint", package: "actionlint=1.7.12" };
pub(crate) const DENY: Program = Program { name: "cargo-deny", package: "cargo-deny=0.19.0" };
pub(crate) const HELM: Program = Program { name: "helm", package: "kubernetes-helm=4.2.0" };
pub(crate) const MDBOOK: Program = Program { name: "mdbook", package: "mdbook=0.5.2" };
pub(crate) const NEXTEST: Program = Program { name: "cargo-nextest", package: "cargo-nextest=0.9.132" };
pub(super) const RCLONE: Program = Program { name: "rclone", package: "rclone=1.73.3" };
pub(super) const SEAWEEDFS: Program = Program { name: "weed", package: "seaweedfs=4.18" };

/// The client for conda-forge on machines without micromamba, from PyPI.
const RATTLER: &str = "py-rattler==0.30.0";

/// A program that runs without the other files of its package.
pub(crate) struct Program {
    name: &'static str,
    /// The version is pinned, so that a check has the same result on every machine.
    package: &'static str,
}

impl Program {
    /// Fetches the pinned version. If that fails, the system's version is good enough.
    pub(crate) fn provide(&self) -> Result<(), String> {
        let name = self.name;
        match super::fetch(&self.path(), |dir| self.download(dir)) {
            Ok(()) => Ok(()),
            Err(reason) if system::is_installed(name) => {
                println!("using the system's {name}, because {} cannot be fetched: {reason}", self.package);
                Ok(())
            }
            Err(reason) => Err(format!("cannot fetch {name}; install it in a directory of PATH\n  {reason}")),
        }
    }

    /// Fetches the pinned version, and keeps it only if the program has this SHA-256. No other version will do.
    pub(super) fn provide_exactly(&self, sha256: &str) -> Result<(), String> {
        let download = |dir: &Path| {
            let program = self.download(dir)?;
            let printed = workspace::output(Command::new("sha256sum").arg(&program))?;
            match printed.trim_start_matches('\\').split(' ').next().unwrap_or_default() {
                found if found == sha256 => Ok(program),
                found => Err(format!("its SHA-256 is {found}, but {sha256} is pinned")),
            }
        };
        super::fetch(&self.path(), download)
            .map_err(|reason| format!("cannot fetch {}\n  {reason}", self.package))
    }

    pub(crate) fn command(&self) -> Command {
        super::fetched_or_system(self.path(), self.name)
    }

    fn path(&self) -> PathBuf {
        super::dir().join(self.package.replace('=', "-")).join(self.name)
    }

    fn download(&self, dir: &Path) -> Result<PathBuf, String> {
        let prefix = dir.join("prefix");
        let mut client = if system::is_installed("micromamba") {
            let mut micromamba = Command::new("micromamba");
            micromamba.args([
                "create",
                "--yes",
                "--quiet",
                "--override-channels",
                "--channel",
                "conda-forge",
            ]);
            micromamba.arg("--root-prefix").arg(dir.join("cache")).arg("--prefix");
            micromamba
        } else {
            let library = dir.join("rattler");
            pip(&["install", "--no-compile", "--target"], &library, &[RATTLER])?;
            let mut python = Command::new("python3");
            python.arg(workspace::root().join("xtask/src/tools/conda.py"));
            python.env("PYTHONPATH", library).env("RATTLER_CACHE_DIR", dir.join("cache"));
            python
        };
        workspace::output(client.arg(&prefix).arg(self.package))?;
        Ok(prefix.join("bin").join(self.name))
    }
}
