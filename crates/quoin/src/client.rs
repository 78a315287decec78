//! How commands reach the cluster managers, and what refusals mean.

use crate::cli::{ClientArgs, Output};
use crate::dev::state::State;
use crate::failure::Failure;
use crate::installed;
use crate::options::setting::{HostPort, List, Value};
use crate::view::Report;
use crate::view::paint::Paint;
use quoin_api::v1::{ListVolumesRequest, Volume};
use quoin_rpc::{Attempt, Managers};
use std::path::Path;
use tonic::Status;

/// Where a dev cluster is looked for.
pub(crate) const DEV_DIR: &str = "./quoin-dev";

/// A command's connection to the cluster managers.
pub(crate) struct Client {
    managers: Managers,
    pub(crate) output: Output,
    pub(crate) paint: Paint,
}

impl Client {
    /// Must be called within a tokio runtime.
    pub(crate) fn new(args: &ClientArgs) -> Result<Self, Failure> {
        let managers = open(&addresses(args.manager.as_deref(), Path::new(DEV_DIR), &installed::dir())?)?;
        Ok(Self { managers, output: args.output, paint: Paint::for_stdout() })
    }

    /// Asks whichever manager answers.
    pub(crate) async fn ask<T, F>(&self, call: F) -> Result<T, Failure>
    where
        F: AsyncFnMut(Attempt) -> Result<T, Status>,
    {
        self.ask_raw(call).await.map_err(|status| self.failure(&status))
    }

    /// Like [`Client::ask`], but returns the refusal as it came.
    pub(crate) async fn ask_raw<T, F>(&self, call: F) -> Result<T, Status>
    where
        F: AsyncFnMut(Attempt) -> Result<T, Status>,
    {
        self.managers.cluster(call).await
    }

    /// The volumes that are asked for and that `keep` wants, by id.
    pub(crate) async fn volumes(
        &self,
        asked: ListVolumesRequest,
        keep: impl Fn(&Volume) -> bool,
    ) -> Result<Vec<Volume>, Failure> {
        let mut volumes = Vec::new();
        let listed =
            self.managers.each_volume(asked, |volume| volumes.extend(Some(volume).filter(&keep))).await;
        listed.map(|()| volumes).map_err(|status| self.failure(&status))
    }

    /// Converts a refusal to an error for the user.
    pub(crate) fn failure(&self, status: &Status) -> Failure {
        Failure::status(status, self.managers.addresses())
    }

    /// Whether to answer in JSON.
    pub(crate) fn is_json(&self) -> bool {
        self.output == Output::Json
    }

    /// Prints an answer.
    pub(crate) fn print(&self, report: &Report) -> Result<(), Failure> {
        report.print(self.is_json())
    }
}

/// Opens channels to managers whose addresses were checked.
pub(crate) fn open(addresses: &[String]) -> Result<Managers, Failure> {
    Managers::new(addresses).map_err(|error| Failure::bad_usage(error.to_string()))
}

/// The dev cluster in this directory. After `sudo -u`, the working directory is often one that cannot be searched.
pub(crate) fn dev_cluster(dir: &Path) -> Result<Option<State>, Failure> {
    if dir.is_dir() { State::load(dir) } else { Ok(None) }
}

/// The managers' addresses: those given, those of the dev cluster in `dev_dir`, or those of the roles in `config_dir`.
fn addresses(given: Option<&str>, dev_dir: &Path, config_dir: &Path) -> Result<Vec<String>, Failure> {
    if let Some(text) = given {
        let List(addresses) = List::<HostPort>::read(text).map_err(|reason| {
            Failure::bad_usage(format!("`--manager` (or QUOIN_MANAGER) = \"{text}\": {reason}"))
                .hint(List::<HostPort>::HINT)
        })?;
        return Ok(addresses.into_iter().map(|address| address.0).collect());
    }
    match dev_cluster(dev_dir)? {
        Some(state) => Ok(state.manager_addresses()),
        None => installed::managers(config_dir),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Kind;

    #[test]
    fn addresses_are_given_or_found() {
        let directory = tempfile::tempdir().unwrap();
        let addresses = |given| addresses(given, directory.path(), directory.path());
        assert_eq!(addresses(None).unwrap_err().kind, Kind::Unavailable);
        std::fs::write(directory.path().join("gateway.toml"), "managers = 'c:3'").unwrap();
        assert_eq!(addresses(None).unwrap(), ["c:3"]);
        assert_eq!(addresses(Some("a:1, b:2")).unwrap(), ["a:1", "b:2"]);
        let bad = addresses(Some("a")).unwrap_err();
        assert_eq!(bad.kind, Kind::BadUsage);
        assert!(bad.message.contains("--manager"), "{}", bad.message);
    }
}
