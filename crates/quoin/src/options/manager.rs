//! The options of `quoin cluster-manager`.

use super::setting::Setting;
use super::value::{HostPort, List, LogFilter, MachineName, Name, Value};
use super::{Logging, Settings, options};
use crate::failure::Failure;
use crate::units::duration::Period;
use quoin_cluster::{Naming, rules};
use quoin_identity::Authority;
use quoin_kubernetes::TokenReviews;
use quoin_manager_shell::{Config, Peer};
use quoin_service::logging::LogFormat;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

options! { ManagerOptions, ManagerSettings {
    /// This manager's number, from 1; `peers` must contain it
    id: u64 = "QUOIN_ID", "N";
    /// The machine that it runs on; the same for all roles there [default: the id of its running kernel]
    machine: MachineName = "QUOIN_MACHINE", "NAME";
    /// The directory of the Raft log and the state
    data_dir: PathBuf = "QUOIN_DATA_DIR", "DIR";
    /// Where the managers' gRPC is served
    listen: SocketAddr = "QUOIN_LISTEN", "IP:PORT", default "127.0.0.1:7400";
    /// Where /healthz, /readyz and /metrics are served
    admin_listen: SocketAddr = "QUOIN_ADMIN_LISTEN", "IP:PORT", default "127.0.0.1:7401";
    /// All managers, including this one: 1=HOST:PORT,2=HOST:PORT,…
    peers: List<PeerAddress> = "QUOIN_PEERS", "LIST";
    /// Never found a cluster, even with an empty data directory. `peers` then need not be complete or current
    join_only: bool = "QUOIN_JOIN_ONLY", "BOOL", default "false";
    /// The file from `quoin identity init`, the same on all managers; two while one replaces the other [default: no security]
    ca: List<PathBuf> = "QUOIN_CA", "LIST";
    /// On Kubernetes, the namespace whose pods may join with their service accounts
    join_namespace: Name = "QUOIN_JOIN_NAMESPACE", "NAME";
    /// The length of a Raft tick: a leader is replaced after 10 to 20 ticks of silence
    tick: Period = "QUOIN_TICK", "DURATION", default "100ms";
    /// How often storage nodes and gateways report; three missed reports make them unreachable
    heartbeat_interval: Period = "QUOIN_HEARTBEAT_INTERVAL", "DURATION", default "1s";
    /// How long a storage node must be offline before its copies are rebuilt elsewhere
    replace_after: Period = "QUOIN_REPLACE_AFTER", "DURATION", default "10m";
    /// How long a deleted volume can be undeleted; with 0s, every deletion is final
    keep_in_bin: Period = "QUOIN_KEEP_IN_BIN", "DURATION", default "1d";
    /// The cluster's name, unless it has one already: see `quoin cluster rename` [default: from the cluster's id]
    cluster_name: ClusterName = "QUOIN_CLUSTER_NAME", "NAME";
    /// The prefix of iSCSI target names. Used only at the cluster's first start [default: from the cluster's id]
    iscsi_target_prefix: TargetPrefix = "QUOIN_ISCSI_TARGET_PREFIX", "IQN";
    /// Your IEEE company id, for the NAA identifiers of volumes. Used only at the cluster's first start [default: locally assigned ones]
    ieee_company_id: CompanyId = "QUOIN_IEEE_COMPANY_ID", "XX-XX-XX";
    /// What is logged, for example info,quoin_cluster=debug [default: RUST_LOG, or info]
    log: LogFilter = "QUOIN_LOG", "FILTER";
    /// The format of log lines: text or json
    log_format: LogFormat = "QUOIN_LOG_FORMAT", "FORMAT", default "text";
} }

/// `N=HOST:PORT`.
#[derive(Clone, Debug)]
pub(crate) struct PeerAddress(pub(crate) Peer);

impl Value for PeerAddress {
    const HINT: &'static str = "write for example 1=manager-1:7400,2=manager-2:7400,3=manager-3:7400";

    fn read(text: &str) -> Result<Self, String> {
        let (id, address) = text.split_once('=').ok_or("it is not of the form N=HOST:PORT")?;
        let id = id.trim().parse().map_err(|_| format!("`{id}` is not a number"))?;
        let HostPort(address) = HostPort::read(address.trim())?;
        Ok(PeerAddress(Peer { id, address }))
    }
}

/// The name of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct ClusterName(pub(crate) String);

impl Value for ClusterName {
    const HINT: &'static str = rules::CLUSTER_NAME_HINT;

    fn read(text: &str) -> Result<Self, String> {
        rules::check_cluster_name(text).map_err(|_| "it is not a valid name")?;
        Ok(Self(text.to_owned()))
    }
}

impl FromStr for ClusterName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::read(text).map_err(|_| Self::HINT)
    }
}

/// The beginning of an iSCSI name.
#[derive(Clone, Debug)]
pub(crate) struct TargetPrefix(String);

impl Value for TargetPrefix {
    const HINT: &'static str =
        "write a month and your domain in reverse, for example iqn.2026-12.net.example";

    fn read(text: &str) -> Result<Self, String> {
        let prefix = text.to_ascii_lowercase();
        quoin_iscsi::check_prefix(&prefix).map_err(|error| error.to_string())?;
        Ok(Self(prefix))
    }
}

/// An IEEE company id of 24 bits. It needs its separators: TOML turns `0x0a1b2c` into six decimal digits, which would
/// pass for another id.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CompanyId(u32);

impl Value for CompanyId {
    const HINT: &'static str = "write it as the IEEE does, for example AC-DE-48";

    fn read(text: &str) -> Result<Self, String> {
        let pairs: Vec<&str> = text.split(['-', ':']).collect();
        let is_pair = |pair: &&str| pair.len() == 2 && pair.bytes().all(|digit| digit.is_ascii_hexdigit());
        match u32::from_str_radix(&pairs.concat(), 16) {
            Ok(id) if pairs.len() == 3 && pairs.iter().all(is_pair) => Ok(Self(id)),
            _ => Err("it is not three separate pairs of hexadecimal digits".to_owned()),
        }
    }
}

impl Settings for ManagerSettings {
    type Config = Config;

    fn resolve(&self) -> Result<(Config, Logging), Failure> {
        let id = self.id.get_if(|id| *id > 0, "managers are numbered from 1")?;
        let peers: Vec<Peer> = self.peers.get()?.0.into_iter().map(|PeerAddress(peer)| peer).collect();
        check_peers(&self.peers, id, &peers)?;
        let config = Config {
            id,
            machine: self.machine.optional()?.map(|name| name.0),
            data_dir: self.data_dir.get()?,
            listen: self.listen.get()?,
            admin_listen: self.admin_listen.get()?,
            peers,
            join_only: self.join_only.get()?,
            ca: self.ca.optional()?.map(|files| files.0).unwrap_or_default(),
            voucher: self.join_namespace.optional()?.map(|Name(name)| Arc::new(TokenReviews::new(name)) as _),
            tick: self.tick.get_if(is_tick, "a tick is 5ms to 5s")?.0,
            heartbeat_interval: heartbeat(&self.heartbeat_interval)?,
            replace_after: self.replace_after.get_if(is_absence, "it is at least 1s")?.0,
            keep_in_bin: self.keep_in_bin.get()?.0,
            cluster_name: self.cluster_name.optional()?.map(|name| name.0),
            naming: Naming {
                target_prefix: self.iscsi_target_prefix.optional()?.map(|prefix| prefix.0),
                ieee_company_id: self.ieee_company_id.optional()?.map(|id| id.0),
            },
        };
        Ok((config, Logging::of(&self.log, &self.log_format)?))
    }
}

/// Says what is wrong with the files in `ca`.
pub(crate) fn check_ca(config: &Config) -> Result<(), Failure> {
    for path in config.ca.iter().filter(|_| !quoin_manager_shell::is_ca_pending(&config.data_dir)) {
        Authority::load_all(path).map_err(|error| {
            let hint = match error.is_missing() {
                true => format!(
                    "copy it from another manager; for a new cluster, create it once with `quoin identity init --to {}`",
                    path.display()
                ),
                false => "it needs a CA's certificate and key in PEM, and the manager's user must be able to read it".to_owned(),
            };
            Failure::bad_usage(format!("option `ca`: {error}")).hint(hint)
        })?;
    }
    Ok(())
}

fn is_tick(tick: &Period) -> bool {
    (Duration::from_millis(5)..=Duration::from_secs(5)).contains(&tick.0)
}

fn is_absence(period: &Period) -> bool {
    period.0 >= Duration::from_secs(1)
}

/// The interval of heartbeats, which must be the same for all roles.
pub(super) fn heartbeat(setting: &Setting<Period>) -> Result<Duration, Failure> {
    let is_good = |period: &Period| (Duration::from_millis(50)..=Duration::from_secs(60)).contains(&period.0);
    Ok(setting.get_if(is_good, "a heartbeat interval is 50ms to 60s, the same for all roles")?.0)
}

fn check_peers(setting: &Setting<List<PeerAddress>>, id: u64, peers: &[Peer]) -> Result<(), Failure> {
    let ids: BTreeSet<u64> = peers.iter().map(|peer| peer.id).collect();
    let addresses: BTreeSet<&str> = peers.iter().map(|peer| peer.address.as_str()).collect();
    if ids.len() < peers.len() || addresses.len() < peers.len() {
        return Err(setting.refusal("a number or an address occurs twice").hint(PeerAddress::HINT));
    }
    if ids.contains(&0) {
        return Err(setting.refusal("managers are numbered from 1").hint(PeerAddress::HINT));
    }
    if !ids.contains(&id) {
        let reason = format!("this manager, {id}, is not among them");
        return Err(setting.refusal(reason).hint("add it, or correct `id`"));
    }
    Ok(())
}
