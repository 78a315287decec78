//! Finds the identity with which a command calls the managers.

use crate::failure::Failure;
use crate::installed;
use quoin_api::v1;
use quoin_identity::{Authority, Credentials, Error, IdentityFile, Key, Trust, read_file};
use quoin_types::identity::Principal;
use std::path::{Path, PathBuf};

/// A command's credentials, and whom it trusts.
pub(crate) struct Identity {
    pub(crate) credentials: Credentials,
    pub(crate) trust: v1::Trust,
}

/// Where `quoin login` writes by default.
pub(crate) fn of_user() -> Option<PathBuf> {
    let given = std::env::var_os("XDG_CONFIG_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from);
    Some(given.or_else(|| Some(std::env::home_dir()?.join(".config")))?.join("quoin/identity.pem"))
}

/// The managers at which the user has logged in.
pub(crate) fn managers_of_user() -> Option<Vec<String>> {
    let path = std::env::var_os("QUOIN_IDENTITY").map(PathBuf::from).or_else(of_user)?;
    Some(IdentityFile::load(&path).ok()?.notes.managers).filter(|managers| !managers.is_empty())
}

/// The identity in `--identity`: an identity file, or the files of CAs. `None` while its owner has not joined.
pub(crate) fn given(text: &str) -> Result<Option<Identity>, Failure> {
    let files: Vec<PathBuf> = text.split(',').map(|file| file.trim().into()).collect();
    match load(&files) {
        // In a pod, the variable is set before the file exists. An open cluster answers all the same.
        Err(error) if error.is_missing() && std::env::var("QUOIN_IDENTITY").is_ok_and(|own| own == text) => {
            Ok(None)
        }
        loaded => loaded.map_err(|error| {
            Failure::bad_usage(format!("`--identity` (or QUOIN_IDENTITY): {error}"))
                .hint("give a file that `quoin login` or `quoin identity init` has written")
        }),
    }
}

/// The first identity on this machine that belongs to these managers, and that this user can read.
pub(crate) fn found(managers: &[String], user: Option<&Path>, config_dir: &Path) -> Option<Identity> {
    let is_for_them = |path: &&Path| {
        IdentityFile::load(path)
            .is_ok_and(|file| installed::have_one_in_common(&file.notes.managers, managers))
    };
    let own = user.filter(is_for_them).map(|path| vec![path.to_owned()]);
    own.into_iter().chain(installed::identities(config_dir, managers)).find_map(|files| load(&files).ok()?)
}

/// Whoever can read a CA's file is an admin.
pub(crate) fn load(files: &[PathBuf]) -> Result<Option<Identity>, Error> {
    if let [path] = files
        && IdentityFile::is_one(read_file(path)?.as_bytes())
    {
        let (credentials, trust) = IdentityFile::load(path)?.open()?;
        return Ok(credentials.map(|credentials| Identity { credentials, trust: trust.message().clone() }));
    }
    let authorities = files.iter().map(|path| Authority::load_all(path)).collect::<Result<Vec<_>, _>>()?;
    Identity::owning(&Vec::from_iter(authorities.into_iter().flatten())).map(Some)
}

impl Identity {
    /// The admin who has these CAs.
    pub(crate) fn owning(authorities: &[Authority]) -> Result<Self, Error> {
        let credentials = Credentials::self_signed(Key::generate()?, Principal::owner_of_ca(), authorities)?;
        // It does not require TLS: the file may be there before the managers have been restarted with it.
        let trust = v1::Trust {
            authorities: authorities.iter().map(Authority::to_message).collect(),
            ..Default::default()
        };
        Ok(Self { credentials, trust })
    }

    /// What a connection needs.
    pub(crate) fn open(self) -> Result<(Option<Credentials>, Trust), Failure> {
        Ok((Some(self.credentials), Trust::new(self.trust)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::identity::{Certified, Role};

    #[test]
    fn an_identity_is_only_used_for_the_managers_that_it_belongs_to() {
        let dir = tempfile::tempdir().unwrap();
        let (ca, user) = (dir.path().join("ca.pem"), dir.path().join("alice.pem"));
        std::fs::write(&ca, Authority::generate().unwrap()).unwrap();
        let settings = format!("peers = '1=127.0.0.1:1'\nca = ['{}']", ca.display());
        std::fs::write(dir.path().join("cluster-manager.toml"), settings).unwrap();
        let mut file = IdentityFile::generate().unwrap();
        let principal = Principal::new(Role::ReadOnly, "alice");
        let certified = Certified { principal, serial: 1, public_key: file.key.public().to_vec() };
        file.certificate = Some(Authority::load(&ca).unwrap().sign(&certified).unwrap());
        file.notes.managers = vec!["127.0.0.1:2".to_owned()];
        file.save(&user).unwrap();

        let who = |manager: &str| {
            let identity = found(&[manager.to_owned()], Some(&user), dir.path());
            identity.map(|identity| identity.credentials.principal().to_string())
        };
        assert_eq!(who("127.0.0.1:1").as_deref(), Some("admin/ca-file"));
        assert_eq!(who("127.0.0.1:2").as_deref(), Some("read-only/alice"));
        assert_eq!(who("127.0.0.1:3"), None);
        assert!(given("/nowhere.pem").is_err());
    }
}
