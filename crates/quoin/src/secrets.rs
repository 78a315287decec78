//! Where each role has its secrets. Set-up and `--check-config` refuse those that other users can read. A role starts
//! with them all the same, because a wrong mode must not take volumes away, and reports them to the managers.

use crate::failure::Failure;
use quoin_gateway_shell::TlsCredentials;
use quoin_rpc::membership::Membership;
use rustix::fs::{FileType, Mode};
use std::path::PathBuf;

/// Settings that name files with secrets.
pub(crate) trait Secrets {
    /// Those files, or directories that have only such files.
    fn secrets(&self) -> Vec<PathBuf>;
}

/// Fails if other users can read any of these.
pub(crate) fn refuse_exposed(places: &[PathBuf]) -> Result<(), Failure> {
    let found = quoin_service::secrets::exposures(places);
    let Some(first) = found.first() else { return Ok(()) };
    let files: Vec<_> = found.iter().map(|one| one.file.display().to_string()).collect();
    Err(Failure::bad_usage(first.to_string()).hint(format!(
        "run `chmod go= {}`, and let the user that needs the secret own it; replace a secret that somebody may have read",
        files.join(" ")
    )))
}

/// Comes before a command prints a secret. If the shell has sent its output to a file, everybody could usually read that.
pub(crate) fn close_output() {
    let output = std::io::stdout();
    if let Ok(file) = rustix::fs::fstat(&output)
        && FileType::from_raw_mode(file.st_mode) == FileType::RegularFile
    {
        // Any other group was chosen on purpose.
        let others = if file.st_gid == rustix::process::getegid().as_raw() { 0o077 } else { 0o007 };
        // This fails for another user's file, whose owner has decided who may read it.
        let _ = rustix::fs::fchmod(&output, Mode::from_raw_mode(file.st_mode & !others));
    }
}

impl Secrets for Membership {
    fn secrets(&self) -> Vec<PathBuf> {
        // Kubelet chooses the mode of a service account's token, and keeps the node's users from it.
        let token = self.join.iter().filter(|_| self.join_ca.is_none());
        self.identity.iter().chain(token).cloned().collect()
    }
}

impl Secrets for quoin_manager_shell::Config {
    fn secrets(&self) -> Vec<PathBuf> {
        self.ca.clone()
    }
}

impl Secrets for quoin_storage_node_shell::Config {
    fn secrets(&self) -> Vec<PathBuf> {
        self.membership.secrets()
    }
}

impl Secrets for quoin_gateway_shell::Config {
    fn secrets(&self) -> Vec<PathBuf> {
        let tls = self.tls.as_ref().map(|tls| match &tls.credentials {
            TlsCredentials::Certificate { key, .. } | TlsCredentials::Keys(key) => key,
        });
        let own = tls.into_iter().chain(&self.keys.dir).chain(&self.iscsi.access_file);
        own.cloned().chain(self.membership.secrets()).collect()
    }
}

impl Secrets for quoin_mover_shell::Config {
    fn secrets(&self) -> Vec<PathBuf> {
        let of_repositories = self.repositories.values().flat_map(quoin_backup_shell::Settings::secret_files);
        of_repositories.chain(self.membership.secrets()).collect()
    }
}

impl Secrets for quoin_csi::controller::Config {
    fn secrets(&self) -> Vec<PathBuf> {
        self.membership.secrets()
    }
}

impl Secrets for quoin_csi::node::Config {
    fn secrets(&self) -> Vec<PathBuf> {
        Vec::from_iter(self.identity.clone())
    }
}

impl Secrets for quoin_kubernetes::Config {
    fn secrets(&self) -> Vec<PathBuf> {
        Vec::from_iter(self.identity.clone())
    }
}

impl Secrets for quoin_attach::daemon::Config {
    fn secrets(&self) -> Vec<PathBuf> {
        Vec::new()
    }
}
