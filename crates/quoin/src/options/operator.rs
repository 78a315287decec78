//! The options of `quoin csi operator`.

use super::value::{HostPort, List, LogFilter, MachineName, Name, Value};
use super::{Logging, Settings, options};
use crate::failure::Failure;
use crate::units::duration::Period;
use quoin_cluster::policy::Policy;
use quoin_kubernetes::{Config, Duties, is_local_path};
use quoin_service::logging::LogFormat;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

options! { OperatorOptions, OperatorSettings {
    /// The cluster managers: HOST:PORT,HOST:PORT,…
    managers: List<HostPort> = "QUOIN_MANAGERS", "LIST";
    /// The identity file of the CSI controller beside it, which it shares
    identity: PathBuf = "QUOIN_IDENTITY", "FILE";
    /// The namespace of Quoin's own pods
    namespace: Name = "QUOIN_NAMESPACE", "NAME", default "quoin-system";
    /// The Kubernetes node that this process runs on, so that it notices when it is cut off
    node: MachineName = "QUOIN_NODE", "NAME";
    /// Whether pods are moved off dead machines: true or false
    failover: bool = "QUOIN_FAILOVER", "BOOL", default "true";
    /// How long a machine must be silent to count as dead; at least four heartbeat intervals
    failover_after: Period = "QUOIN_FAILOVER_AFTER", "DURATION", default "6s";
    /// The StorageClasses for which local volumes are created: CLASS=DIR,CLASS=DIR,…
    local_classes: List<LocalClass> = "QUOIN_LOCAL_CLASSES", "LIST";
    /// How often claims are checked for policies, growth and health; less often if there are thousands
    check_claims_every: Period = "QUOIN_CHECK_CLAIMS_EVERY", "DURATION", default "10s";
    /// Whether the snapshots of rollbacks and standbys are deleted a day after their claim, instead of reported: true or false
    delete_leftovers: bool = "QUOIN_DELETE_LEFTOVERS", "BOOL", default "false";
    /// Policies to set at the start, in JSON: {"NAME": {"every": "1h", "keep": "last=24"}, …}
    policies: Policies = "QUOIN_POLICIES", "JSON";
    /// Where /healthz, /readyz and /metrics are served
    admin_listen: SocketAddr = "QUOIN_ADMIN_LISTEN", "IP:PORT", default "127.0.0.1:7451";
    /// What is logged, for example info,kube_client=debug [default: RUST_LOG, or info]
    log: LogFilter = "QUOIN_LOG", "FILTER";
    /// The format of log lines: text or json
    log_format: LogFormat = "QUOIN_LOG_FORMAT", "FORMAT", default "text";
} }

/// `CLASS=DIR`.
#[derive(Clone, Debug)]
pub(crate) struct LocalClass(String, String);

impl Value for LocalClass {
    const HINT: &'static str = "write for example quoin-storage=/var/lib/quoin/storage";

    fn read(text: &str) -> Result<Self, String> {
        let (class, dir) = text.split_once('=').ok_or("it is not of the form CLASS=DIR")?;
        if !is_local_path(dir) {
            return Err(format!("`{dir}` is not the full path of a directory for data"));
        }
        Ok(Self(<Name>::read(class)?.0, dir.to_owned()))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Policies(Vec<Policy>);

impl Value for Policies {
    const HINT: &'static str = "the keys of each policy are the flags of `quoin policy set`";

    fn read(text: &str) -> Result<Self, String> {
        super::declared_policies::read(text).map(Self)
    }
}

impl Settings for OperatorSettings {
    type Config = Config;

    fn resolve(&self) -> Result<(Config, Logging), Failure> {
        let mut local_classes = BTreeMap::new();
        for LocalClass(class, dir) in self.local_classes.optional()?.into_iter().flat_map(|list| list.0) {
            if local_classes.insert(class, dir).is_some() {
                return Err(self.local_classes.refusal("a class occurs twice").hint(LocalClass::HINT));
            }
        }
        // Failover may wait five times as long, and the managers count a silence only up to ten minutes.
        let is_good =
            |period: &Period| (Duration::from_secs(4)..=Duration::from_secs(120)).contains(&period.0);
        let after = self.failover_after.get_if(is_good, "it is 4s to 2m")?.0;
        // Growth relies on a measurement reaching the managers within this time, or never.
        let is_long = |period: &Period| period.0 >= Duration::from_secs(5);
        let check_claims_every = self.check_claims_every.get_if(is_long, "it is at least 5s")?.0;
        let duties = Duties {
            namespace: self.namespace.get()?.0,
            node: self.node.optional()?.map(|name| name.0),
            failover_after: self.failover.get()?.then_some(after),
            local_classes,
            check_claims_every,
            delete_leftovers: self.delete_leftovers.get()?,
            keep_leftovers_for: Duration::from_secs(24 * 60 * 60),
            policies: self.policies.optional()?.map(|policies| policies.0).unwrap_or_default(),
        };
        let managers = self.managers.get()?.0.into_iter().map(|address| address.0).collect();
        let config = Config {
            managers,
            identity: self.identity.optional()?,
            admin_listen: self.admin_listen.get()?,
            duties,
        };
        Ok((config, Logging::of(&self.log, &self.log_format)?))
    }
}
