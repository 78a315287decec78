//! How commands reach the cluster managers.

use crate::cli::{ClientArgs, Output};
use crate::dev::state::State;
use crate::failure::Failure;
use crate::installed;
use crate::options::value::{HostPort, List, Value};
use crate::view::paint::Paint;
use quoin_api::v1::{ListVolumesRequest, Volume};
use quoin_rpc::{Managers, Refusal, is_unreachable};
use std::path::Path;
use tonic::{Code, Response, Status};

/// Where a dev cluster is looked for.
pub(crate) const DEV_DIR: &str = "./quoin-dev";

/// The managers' methods, for [`Client::ask`].
pub(crate) type Cluster = quoin_rpc::Attempt;

/// A command's connection to the cluster managers.
pub(crate) struct Client {
    managers: Managers,
    pub(crate) output: Output,
    pub(crate) paint: Paint,
}

impl Client {
    /// Must be called within a tokio runtime.
    pub(crate) fn new(args: &ClientArgs) -> Result<Self, Failure> {
        let addresses = addresses(args.manager.as_deref(), Path::new(DEV_DIR), &installed::dir())?;
        let managers = Managers::new(&addresses).map_err(|error| Failure::bad_usage(error.to_string()))?;
        Ok(Self { managers, output: args.output, paint: Paint::for_stdout() })
    }

    /// Calls a method of whichever manager answers: `client.ask(Cluster::get_node, request).await?`.
    pub(crate) async fn ask<Q: Clone, T>(
        &self,
        method: impl AsyncFn(&mut Cluster, Q) -> Result<Response<T>, Status>,
        request: Q,
    ) -> Result<T, Status> {
        let reply = self.managers.cluster(async |mut cluster| method(&mut cluster, request.clone()).await);
        reply.await.map(Response::into_inner).map_err(|status| self.name_managers(status))
    }

    /// The managers, for a library that asks them by itself.
    pub(crate) fn managers(&self) -> Managers {
        self.managers.clone()
    }

    /// The volumes that match the request and that `keep` accepts, by id.
    pub(crate) async fn volumes(
        &self,
        request: ListVolumesRequest,
        keep: impl Fn(&Volume) -> bool,
    ) -> Result<Vec<Volume>, Failure> {
        let mut volumes = Vec::new();
        let listed =
            self.managers.each_volume(request, |volume| volumes.extend(Some(volume).filter(&keep))).await;
        listed.map_err(|status| self.name_managers(status))?;
        Ok(volumes)
    }

    /// If no manager has answered, says which ones were tried.
    fn name_managers(&self, status: Status) -> Status {
        if !is_unreachable(&status) {
            return status;
        }
        let (refusal, tried) = (Refusal::from(&status), self.managers.addresses().join(", "));
        let message = format!("no cluster manager could answer ({tried}): {}", refusal.message);
        Refusal { message, ..refusal }.into_status(Code::Unavailable)
    }

    /// Whether to answer in JSON.
    pub(crate) fn is_json(&self) -> bool {
        self.output == Output::Json
    }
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
