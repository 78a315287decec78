//! How commands reach the cluster managers.

use crate::common_args::{ClientArgs, Output};
use crate::dev_cluster::layout::Layout;
use crate::dev_cluster::state::State;
use crate::failure::Failure;
use crate::identity::{self, Identity};
use crate::installed;
use crate::options::value::{HostPort, List, Value};
use crate::view::paint::Paint;
use quoin_api::v1::{ListVolumesRequest, Trust, Volume};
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
        Self::with(&addresses, identity(args.identity.as_deref(), &addresses)?, args.output)
    }

    /// For these managers and this identity, whatever the flags and variables say.
    pub(crate) fn with(
        addresses: &[String],
        identity: Option<Identity>,
        output: Output,
    ) -> Result<Self, Failure> {
        let managers = Managers::new(addresses).map_err(|error| Failure::bad_usage(error.to_string()))?;
        if let Some(identity) = identity {
            managers.security().set(identity.open()?);
        }
        Ok(Self { managers, output, paint: Paint::for_stdout() })
    }

    /// For a command that the console runs. It shows no progress.
    pub(crate) const fn unattended(managers: Managers) -> Self {
        Self { managers, output: Output::Json, paint: Paint::none() }
    }

    /// Keeps it from falling back to plain text, in which anybody could answer for the managers.
    pub(crate) fn insist_on_tls(&self) -> Result<(), Failure> {
        let security = self.managers.security();
        if let Some(credentials) = security.credentials() {
            let trust = Trust { required: true, ..security.trust().message().clone() };
            security.set(Identity { credentials, trust }.open()?);
        }
        Ok(())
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
        if !is_unreachable(&status) || quoin_rpc::is_unfinished(&status) {
            return status;
        }
        let refusal = Refusal::from(&status);
        let tried = self.managers.addresses().join(", ");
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

/// The identity that is given, that of the dev cluster if these are its managers, or another one that belongs to them.
fn identity(given: Option<&str>, managers: &[String]) -> Result<Option<Identity>, Failure> {
    if let Some(text) = given.filter(|text| !text.is_empty()) {
        return identity::given(text);
    }
    let is_theirs =
        |state: &State| state.secure && installed::have_one_in_common(&state.manager_addresses(), managers);
    if dev_cluster(Path::new(DEV_DIR)).is_ok_and(|state| state.as_ref().is_some_and(is_theirs)) {
        return Ok(identity::load(&[Layout::existing(Path::new(DEV_DIR))?.ca()])?);
    }
    Ok(identity::found(managers, identity::of_user().as_deref(), &installed::dir()))
}

/// The addresses in the value of `--manager`.
pub(crate) fn given_addresses(text: &str) -> Result<Vec<String>, Failure> {
    let List(addresses) = List::<HostPort>::read(text).map_err(|reason| {
        Failure::bad_usage(format!("`--manager` (or QUOIN_MANAGER) = \"{text}\": {reason}"))
            .hint(List::<HostPort>::HINT)
    })?;
    Ok(addresses.into_iter().map(|address| address.0).collect())
}

/// The managers' addresses: those given, those of the dev cluster in `dev_dir`, or those of the roles in `config_dir`.
pub(crate) fn addresses(
    given: Option<&str>,
    dev_dir: &Path,
    config_dir: &Path,
) -> Result<Vec<String>, Failure> {
    if let Some(text) = given {
        return given_addresses(text);
    }
    match dev_cluster(dev_dir)? {
        Some(state) => Ok(state.manager_addresses()),
        None => {
            installed::managers(config_dir).or_else(|unknown| identity::managers_of_user().ok_or(unknown))
        }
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
