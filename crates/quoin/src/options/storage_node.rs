//! The options of `quoin storage-node`.

use super::manager::heartbeat;
use super::value::{
    CongestionControl, HostPort, List, LogFilter, MachineName, MemberName, Name, PoolName, is_wildcard,
};
use super::{Logging, Settings, busy_poll, membership, options, shutdown_wait};
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::units::rate::Rate;
use crate::units::size::Size;
use ipnet::IpNet;
use quoin_api::pools;
use quoin_service::logging::LogFormat;
use quoin_storage_node::node::{CHECKPOINT_INTERVAL, Limits};
use quoin_storage_node_shell::Config;
use quoin_transport::LocalSockets;
use quoin_types::BLOCK_BYTES;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

options! { StorageNodeOptions, StorageNodeSettings {
    /// This node's name, unique in the cluster
    name: MemberName = "QUOIN_NAME", "NAME";
    /// The directory on this node's disk: one filesystem, one node
    data_dir: PathBuf = "QUOIN_DATA_DIR", "DIR";
    /// Where the data plane is served
    listen: SocketAddr = "QUOIN_LISTEN", "IP:PORT", default "127.0.0.1:7410";
    /// Where gateways and other nodes reach the data plane, if not at `listen`
    advertise: HostPort = "QUOIN_ADVERTISE", "HOST:PORT";
    /// Instead of `advertise`: they reach it at this machine's address in this network, for example 198.51.100.0/24
    advertise_network: IpNet = "QUOIN_ADVERTISE_NETWORK", "NETWORK";
    /// Where /healthz, /readyz and /metrics are served
    admin_listen: SocketAddr = "QUOIN_ADMIN_LISTEN", "IP:PORT", default "127.0.0.1:7411";
    /// The cluster managers: HOST:PORT,HOST:PORT,…
    managers: List<HostPort> = "QUOIN_MANAGERS", "LIST";
    /// The file with a token from `quoin token create`. Needed only until this process has joined
    join: PathBuf = "QUOIN_JOIN", "FILE";
    /// The cluster's CA certificates, if `join` is a Kubernetes service account token
    join_ca: PathBuf = "QUOIN_JOIN_CA", "FILE";
    /// The file in which it keeps its key and certificate [default: identity.pem in data_dir]
    identity: PathBuf = "QUOIN_IDENTITY", "FILE";
    /// The failure domain above the machine: a rack, a room, a site
    zone: Name = "QUOIN_ZONE", "NAME", default "default";
    /// The pool of its disk, for example hdd. It takes only the volumes that ask for that pool
    pool: PoolName = "QUOIN_POOL", "NAME", default "default";
    /// The machine that this node is on, so that copies are placed on different machines [default: the id of its running kernel]
    machine: MachineName = "QUOIN_MACHINE", "NAME";
    /// How much of the disk may be used [default: most of what is free on its filesystem at the first start]
    capacity: Size = "QUOIN_CAPACITY", "SIZE";
    /// Whether `data_dir` is in a place that does not last, so that the status keeps saying so
    trial: bool = "QUOIN_TRIAL", "BOOL", default "false";
    /// The size of one journal file
    journal_file_size: Size = "QUOIN_JOURNAL_FILE_SIZE", "SIZE", default "64MiB";
    /// How many journal files there are
    journal_files: u32 = "QUOIN_JOURNAL_FILES", "N", default "8";
    /// The rate limit for copies that are catching up [default: no limit]
    resync_rate: Rate = "QUOIN_RESYNC_RATE", "RATE";
    /// The rate limit for scrubbing, which also slows down while clients are busy; 0 turns it off
    scrub_rate: Rate = "QUOIN_SCRUB_RATE", "RATE", default "32MiB";
    /// The minimum time from the start of one scrub of the disk to the next
    scrub_interval: Period = "QUOIN_SCRUB_INTERVAL", "DURATION", default "24h";
    /// A directory for Unix sockets among the gateways and nodes of this machine, which are used instead of TCP
    local_sockets: PathBuf = "QUOIN_LOCAL_SOCKETS", "DIR";
    /// TCP's congestion control between machines, for example cubic [default: the kernel's]
    tcp_congestion_control: CongestionControl = "QUOIN_TCP_CONGESTION_CONTROL", "NAME";
    /// How long to poll for the next request before sleeping, while requests arrive back to back; 0s turns it off
    busy_poll: Period = "QUOIN_BUSY_POLL", "DURATION", default "400us";
    /// How often to report to the managers; must be the same for all roles
    heartbeat_interval: Period = "QUOIN_HEARTBEAT_INTERVAL", "DURATION", default "1s";
    /// How long to keep serving connected gateways after SIGTERM, unless SIGUSR1 has announced a replacement
    shutdown_wait: Period = "QUOIN_SHUTDOWN_WAIT", "DURATION", default "0s";
    /// What is logged, for example info,quoin_store=debug [default: RUST_LOG, or info]
    log: LogFilter = "QUOIN_LOG", "FILTER";
    /// The format of log lines: text or json
    log_format: LogFormat = "QUOIN_LOG_FORMAT", "FORMAT", default "text";
} }

/// One extent in a second. With less, a scrub would never finish.
const SCRUB_RATE_MIN: u64 = 64 << 10;

/// The smallest journal file has room for a few of the largest writes; the largest is what the disk's format allows.
const JOURNAL_FILE_BYTES: RangeInclusive<u64> = 4 << 20..=16 << 30;

impl Settings for StorageNodeSettings {
    type Config = Config;

    fn resolve(&self) -> Result<(Config, Logging), Failure> {
        let is_journal_file = |size: &Size| JOURNAL_FILE_BYTES.contains(&size.0);
        let is_capacity = |size: &Size| size.0 >= 64 << 20;
        let config = Config {
            name: self.name.get()?.0,
            data_dir: self.data_dir.get()?,
            listen: self.listen.get()?,
            advertise: self.advertised()?,
            advertise_network: self.network()?,
            admin_listen: self.admin_listen.get()?,
            managers: self.managers.get()?.0.into_iter().map(|address| address.0).collect(),
            membership: membership::resolve(
                [&self.identity, &self.join, &self.join_ca],
                Some(&self.data_dir.get()?),
            )?,
            zone: self.zone.get()?.0,
            pool: Some(self.pool.get()?.0).filter(|pool| pool != pools::DEFAULT),
            machine: self.machine.optional()?.map(|name| name.0),
            capacity_bytes: match self.capacity.optional()? {
                Some(_) => Some(self.capacity.get_if(is_capacity, "a disk holds at least 64MiB")?.0),
                None => None,
            },
            is_trial: self.trial.get()?,
            journal_file_bytes: self
                .journal_file_size
                .get_if(is_journal_file, "a journal file has 4MiB to 16GiB")?
                .0
                .next_multiple_of(BLOCK_BYTES),
            journal_files: self
                .journal_files
                .get_if(|files| (2..=1024).contains(files), "a journal has 2 to 1024 files")?,
            limits: self.limits()?,
            local_sockets: self.local_sockets.optional()?.map(LocalSockets::new),
            tcp_congestion_control: self.tcp_congestion_control.optional()?.map(|name| name.0),
            busy_poll: busy_poll(&self.busy_poll)?,
            heartbeat_interval: heartbeat(&self.heartbeat_interval)?,
            shutdown_wait: shutdown_wait(&self.shutdown_wait)?,
        };
        let is_crawling = config.limits.resync_bytes_per_second.is_some_and(|rate| rate < SCRUB_RATE_MIN);
        let warnings = [
            self.resync_rate.warning_if(
                is_crawling,
                "this is in bytes per second, so copies will take very long to catch up",
            ),
            self.scrub_interval.warning_if(
                config.limits.scrub_interval.is_zero() && config.limits.scrub_bytes_per_second.is_some(),
                "scrubs follow each other without a pause; `scrub_rate = 0` turns them off",
            ),
        ];
        Ok((config, Logging::of(&self.log, &self.log_format)?.with_warnings(warnings)))
    }
}

impl StorageNodeSettings {
    /// The limits for work in the background.
    fn limits(&self) -> Result<Limits, Failure> {
        let resync_bytes_per_second = match self.resync_rate.optional()? {
            Some(_) => Some(self.resync_rate.get_if(|rate| rate.0 > 0, "leave it out for no limit")?.0),
            None => None,
        };
        let is_rate = |rate: &Rate| rate.0 == 0 || rate.0 >= SCRUB_RATE_MIN;
        let scrub_rate = self.scrub_rate.get_if(is_rate, "at least 64KiB, or 0 for no scrub")?.0;
        Ok(Limits {
            checkpoint_interval: CHECKPOINT_INTERVAL,
            resync_bytes_per_second,
            scrub_bytes_per_second: (scrub_rate > 0).then_some(scrub_rate),
            scrub_interval: self.scrub_interval.get()?.0,
        })
    }

    fn network(&self) -> Result<Option<IpNet>, Failure> {
        let Some(network) = self.advertise_network.optional()? else { return Ok(None) };
        let listen = self.listen.get()?;
        let (is_link_local, wildcard) = match network {
            IpNet::V4(network) => (network.addr().is_link_local(), "0.0.0.0"),
            IpNet::V6(network) => (network.addr().is_unicast_link_local(), "[::]"),
        };
        let (why, hint) = if self.advertise.optional()?.is_some() {
            ("`advertise` is set, too", "leave one of them out".to_owned())
        } else if is_link_local {
            ("link-local addresses cannot be advertised", "give the link a private network".to_owned())
        } else if !listen.ip().is_unspecified() || (listen.is_ipv4() && network.addr().is_ipv6()) {
            (
                "the node does not listen on all its addresses",
                format!("set `listen` to {wildcard}:{}", listen.port()),
            )
        } else {
            return Ok(Some(network));
        };
        Err(self.advertise_network.refusal(why).hint(hint))
    }

    /// The address that others are told. One that means "every interface" would be useless to them.
    fn advertised(&self) -> Result<Option<String>, Failure> {
        let advertise = self.advertise.optional()?.map(|address| address.0);
        if advertise.as_deref().is_some_and(is_wildcard) {
            return Err(self
                .advertise
                .refusal("a wildcard address cannot be advertised")
                .hint("write the HOST:PORT where gateways reach this node"));
        }
        if advertise.is_none()
            && self.advertise_network.optional()?.is_none()
            && self.listen.get()?.ip().is_unspecified()
        {
            return Err(self
                .listen
                .refusal("a wildcard address does not tell others where to reach this node")
                .hint("give `advertise` too: the HOST:PORT where gateways reach this node"));
        }
        Ok(advertise)
    }
}
