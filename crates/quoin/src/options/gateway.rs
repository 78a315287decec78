//! The options of `quoin gateway`.

use super::manager::heartbeat;
use super::setting::Setting;
use super::value::{
    ClientCertificatesMode, CongestionControl, FileMode, HostPort, List, LogFilter, MachineName, MemberName,
    Name, TlsMode, is_wildcard,
};
use super::{Logging, Settings, busy_poll, membership, options, shutdown_wait};
use crate::failure::Failure;
use crate::units::duration::Period;
use crate::units::size::Size;
use quoin_gateway_shell::{AccessError, AccessFile, NbdAccessFile};
use quoin_gateway_shell::{
    ClientCertificates, ClientLimits, Config, Iscsi, ListenAddress, Tls, TlsCredentials,
};
use quoin_keys::KeyStore;
use quoin_service::logging::LogFormat;
use quoin_service::loopback::LoopbackUsers;
use quoin_transport::LocalSockets;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread::available_parallelism;
use std::time::Duration;

options! { GatewayOptions, GatewaySettings {
    /// This gateway's name, unique in the cluster
    name: MemberName = "QUOIN_NAME", "NAME";
    /// A directory on a local disk, for the lock that shows whether an earlier gateway process has exited
    data_dir: PathBuf = "QUOIN_DATA_DIR", "DIR";
    /// Where clients connect: tcp://IP:PORT and unix:///PATH for NBD, iscsi://IP:PORT for iSCSI
    listen: List<ListenAddress> = "QUOIN_LISTEN", "LIST", default "tcp://127.0.0.1:10809";
    /// The permissions of Unix sockets, in octal: whoever may write to a socket may connect
    socket_mode: FileMode = "QUOIN_SOCKET_MODE", "MODE", default "0660";
    /// Where /healthz, /readyz and /metrics are served
    admin_listen: SocketAddr = "QUOIN_ADMIN_LISTEN", "IP:PORT", default "127.0.0.1:7421";
    /// Whether /metrics has the requests and stages of each volume, by its name: true or false
    metrics_per_volume: bool = "QUOIN_METRICS_PER_VOLUME", "BOOL", default "false";
    /// The cluster managers: HOST:PORT,HOST:PORT,…
    managers: List<HostPort> = "QUOIN_MANAGERS", "LIST";
    /// The file with a token from `quoin token create`. Needed only until this process has joined
    join: PathBuf = "QUOIN_JOIN", "FILE";
    /// The cluster's CA certificates, if `join` is a Kubernetes service account token
    join_ca: PathBuf = "QUOIN_JOIN_CA", "FILE";
    /// The file in which it keeps its key and certificate [default: identity.pem in data_dir]
    identity: PathBuf = "QUOIN_IDENTITY", "FILE";
    /// The name of this machine, as for the storage nodes on it [default: the id of its running kernel]
    machine: MachineName = "QUOIN_MACHINE", "NAME";
    /// The zone whose copies it prefers for reads [default: that of the storage nodes on this machine]
    zone: Name = "QUOIN_ZONE", "NAME";
    /// TLS for NBD clients: off, available, or required (for TCP only: Unix sockets have their permissions)
    tls: TlsMode = "QUOIN_TLS", "MODE", default "off";
    /// The certificate with its chain up to the CA, in PEM. Read again when it changes
    tls_certificate: PathBuf = "QUOIN_TLS_CERTIFICATE", "FILE";
    /// The certificate's key, in PEM
    tls_key: PathBuf = "QUOIN_TLS_KEY", "FILE";
    /// The CA that signs the certificates of clients, in PEM
    tls_client_ca: PathBuf = "QUOIN_TLS_CLIENT_CA", "FILE";
    /// Whether clients need certificates: off, optional, required [default: required if there is a tls_client_ca]
    tls_client_certificates: ClientCertificatesMode = "QUOIN_TLS_CLIENT_CERTIFICATES", "MODE";
    /// Keys shared with clients, instead of certificates: NAME:HEXKEY lines, as psktool writes them. Read again when it changes
    tls_psk_file: PathBuf = "QUOIN_TLS_PSK_FILE", "FILE";
    /// Which NBD clients may use which volumes; without it, all may use all. Read again when it changes
    nbd_access_file: PathBuf = "QUOIN_NBD_ACCESS_FILE", "FILE";
    /// The users who are served on loopback, besides root and the gateway's own: names, ids, or * for all. Others need a certificate, a shared key or CHAP [default: only those whom an access file admits]
    loopback_users: LoopbackUsers = "QUOIN_LOOPBACK_USERS", "LIST";
    /// Which iSCSI initiators may use which volumes, and their CHAP secrets. Read again when it changes
    iscsi_access_file: PathBuf = "QUOIN_ISCSI_ACCESS_FILE", "FILE";
    /// Where iSCSI initiators reach this gateway: HOST:PORT,… [default: the iSCSI addresses in listen]
    iscsi_advertise: List<HostPort> = "QUOIN_ISCSI_ADVERTISE", "LIST";
    /// The keys of encrypted volumes: a file for each, named like the key, with 64 hexadecimal digits. Read at each use
    keys_dir: PathBuf = "QUOIN_KEYS_DIR", "DIR";
    /// A program that prints the key named by its one argument; asked for keys that keys_dir lacks
    key_command: PathBuf = "QUOIN_KEY_COMMAND", "PROGRAM";
    /// The most client connections at once
    connections_max: u32 = "QUOIN_CONNECTIONS_MAX", "N", default "1536";
    /// The most connections from one IP address [default: the same as connections_max]
    connections_per_address_max: u32 = "QUOIN_CONNECTIONS_PER_ADDRESS_MAX", "N";
    /// How long a client may take to choose an export
    handshake_timeout: Period = "QUOIN_HANDSHAKE_TIMEOUT", "DURATION", default "30s";
    /// How long a TCP client may be unreachable, or not read its replies, before it is disconnected
    peer_timeout: Period = "QUOIN_PEER_TIMEOUT", "DURATION", default "60s";
    /// The memory limit for one client's unread replies and partly received requests
    client_memory_max: Size = "QUOIN_CLIENT_MEMORY_MAX", "SIZE", default "64MiB";
    /// The same limit for all clients together
    clients_memory_max: Size = "QUOIN_CLIENTS_MEMORY_MAX", "SIZE", default "1GiB";
    /// The most request bytes in flight on one volume before its clients have to wait
    in_flight_max: Size = "QUOIN_IN_FLIGHT_MAX", "SIZE", default "64MiB";
    /// The most requests in flight on one connection before it has to wait
    client_requests_max: u32 = "QUOIN_CLIENT_REQUESTS_MAX", "N", default "1024";
    /// The most memory per segment for writes that an offline copy will need when it returns
    retained_max: Size = "QUOIN_RETAINED_MAX", "SIZE", default "64MiB";
    /// The same limit for all volumes together [default: 512MiB, or four times retained_max if that is more]
    retained_total_max: Size = "QUOIN_RETAINED_TOTAL_MAX", "SIZE";
    /// The directory where storage nodes of this machine put Unix sockets, which are used instead of TCP
    local_sockets: PathBuf = "QUOIN_LOCAL_SOCKETS", "DIR";
    /// TCP's congestion control between machines, for example cubic [default: the kernel's]
    tcp_congestion_control: CongestionControl = "QUOIN_TCP_CONGESTION_CONTROL", "NAME";
    /// The most threads that serve volumes; each volume uses one [default: the number of cores, at most 4]
    threads_max: u32 = "QUOIN_THREADS_MAX", "N";
    /// Whether mounted filesystems are frozen for snapshots: true or false
    freeze_filesystems: bool = "QUOIN_FREEZE_FILESYSTEMS", "BOOL", default "true";
    /// How long to poll for the next request before sleeping, while requests arrive back to back; 0s turns it off
    busy_poll: Period = "QUOIN_BUSY_POLL", "DURATION", default "400us";
    /// How often to report to the managers; must be the same for all roles
    heartbeat_interval: Period = "QUOIN_HEARTBEAT_INTERVAL", "DURATION", default "1s";
    /// How long to keep serving connected clients after SIGTERM, unless SIGUSR1 has announced a replacement
    shutdown_wait: Period = "QUOIN_SHUTDOWN_WAIT", "DURATION", default "0s";
    /// What is logged, for example info,quoin_gateway=debug [default: RUST_LOG, or info]
    log: LogFilter = "QUOIN_LOG", "FILTER";
    /// The format of log lines: text or json
    log_format: LogFormat = "QUOIN_LOG_FORMAT", "FORMAT", default "text";
} }

/// The lowest value of each limit on memory.
const MEMORY_BYTES_MIN: u64 = 4 << 20;
/// The default of `retained_total_max`.
const RETAINED_TOTAL_BYTES: usize = 512 << 20;
/// Twice the largest request that a client may send.
const CLIENTS_MEMORY_BYTES_MIN: u64 = 128 << 20;
/// Each thread needs connections and credit of its own, so a large machine does not get one for every core.
const THREADS_DEFAULT_MAX: usize = 4;
/// The range of a client's timeouts.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

impl Settings for GatewaySettings {
    type Config = Config;

    fn resolve(&self) -> Result<(Config, Logging), Failure> {
        let config = Config {
            id: self.name.get()?.0,
            data_dir: self.data_dir.get()?,
            listen: self.listen.get()?.0,
            socket_mode: self.socket_mode.get()?.0,
            admin_listen: self.admin_listen.get()?,
            metrics_per_volume: self.metrics_per_volume.get()?,
            managers: self.managers.get()?.0.into_iter().map(|address| address.0).collect(),
            membership: membership::resolve(
                [&self.identity, &self.join, &self.join_ca],
                Some(&self.data_dir.get()?),
            )?,
            machine: self.machine.optional()?.map(|name| name.0),
            // Kubernetes sets an empty variable for a label that the pod lacks.
            zone: if self.zone.is_empty() { None } else { self.zone.optional()?.map(|name| name.0) },
            tls: self.tls()?,
            nbd_access_file: self.nbd_access_file.optional()?,
            loopback_users: self.loopback_users.optional()?,
            iscsi: self.iscsi()?,
            keys: KeyStore { dir: self.keys_dir.optional()?, command: self.key_command.optional()? },
            limits: self.limits()?,
            in_flight_bytes_max: memory(&self.in_flight_max)?,
            retained_bytes_max: memory(&self.retained_max)?,
            retained_total_bytes_max: self.retained_total_max()?,
            local_sockets: self.local_sockets.optional()?.map(LocalSockets::new),
            tcp_congestion_control: self.tcp_congestion_control.optional()?.map(|name| name.0),
            threads_max: self.threads_max()?,
            freeze_filesystems: self.freeze_filesystems.get()?,
            busy_poll: busy_poll(&self.busy_poll)?,
            heartbeat_interval: heartbeat(&self.heartbeat_interval)?,
            shutdown_wait: shutdown_wait(&self.shutdown_wait)?,
        };
        let warnings = self.without_effect(&config);
        Ok((config, Logging::of(&self.log, &self.log_format)?.with_warnings(warnings)))
    }
}

/// Says what is wrong with an iSCSI access file, if there is one.
pub(crate) fn check_access_file(path: Option<&Path>) -> Result<(), Failure> {
    AccessFile::open(path).map(drop).map_err(|error| bad_access_file(&error))
}

/// The same for the access files of both protocols.
pub(crate) fn check_access_files(config: &Config) -> Result<(), Failure> {
    check_access_file(config.iscsi.access_file.as_deref())?;
    NbdAccessFile::open(config.nbd_access_file.as_deref()).map(drop).map_err(|error| bad_access_file(&error))
}

fn bad_access_file(error: &AccessError) -> Failure {
    Failure::bad_usage(error.to_string()).hint(error.hint())
}

impl GatewaySettings {
    /// Warnings about settings that look like protection, but give none.
    fn without_effect(&self, config: &Config) -> [Option<String>; 5] {
        let (is_plain, plain) = (config.tls.is_none(), "`tls` is off, so nothing is encrypted");
        let has_keys = matches!(&config.tls, Some(Tls { credentials: TlsCredentials::Keys(_), .. }));
        let keys = "with `tls_psk_file`, clients need no certificates";
        [
            self.tls_certificate.warning_if(is_plain, plain),
            self.tls_psk_file.warning_if(is_plain, plain),
            self.tls_client_ca.warning_if(has_keys, keys),
            self.tls_client_certificates.warning_if(has_keys, keys),
            self.iscsi_access_file.warning_if(
                config.iscsi.advertise.is_empty(),
                "`listen` has no iscsi:// address, and the rules do not apply to NBD",
            ),
        ]
    }

    fn iscsi(&self) -> Result<Iscsi, Failure> {
        let portal = |address| if let ListenAddress::Iscsi(portal) = address { Some(portal) } else { None };
        let portals: Vec<SocketAddr> = self.listen.get()?.0.into_iter().filter_map(portal).collect();
        let advertise = match self.iscsi_advertise.optional()? {
            Some(_) if portals.is_empty() => {
                let refusal = self.iscsi_advertise.refusal("this gateway does not serve iSCSI");
                return Err(refusal.hint("add iscsi://IP:PORT to `listen`"));
            }
            Some(List(given)) if given.iter().any(|address| is_wildcard(&address.0)) => {
                let refusal = self.iscsi_advertise.refusal("a wildcard address cannot be advertised");
                return Err(refusal.hint("write the HOST:PORT where initiators reach this gateway"));
            }
            Some(List(given)) => given.into_iter().map(|address| address.0).collect(),
            None if portals.iter().any(|portal| portal.ip().is_unspecified() || portal.port() == 0) => {
                let refusal = self.listen.refusal("iSCSI initiators cannot be redirected to this address");
                return Err(
                    refusal.hint("give `iscsi_advertise` too: the HOST:PORT where they reach this gateway")
                );
            }
            None => portals.iter().map(ToString::to_string).collect(),
        };
        Ok(Iscsi { advertise, access_file: self.iscsi_access_file.optional()? })
    }

    fn tls(&self) -> Result<Option<Tls>, Failure> {
        let required = match self.tls.get()? {
            TlsMode::Off => return Ok(None),
            TlsMode::Available => false,
            TlsMode::Required => true,
        };
        let (certificate, keys) = (self.tls_certificate.optional()?, self.tls_psk_file.optional()?);
        let credentials = match (certificate, keys) {
            (Some(_), Some(_)) => {
                return Err(self.tls_psk_file.refusal("`tls_certificate` is also set").hint(
                    "a gateway has either a certificate or shared keys; run two gateways to have both",
                ));
            }
            (None, Some(keys)) => TlsCredentials::Keys(keys),
            (None, None) => {
                return Err(self
                    .tls
                    .refusal("TLS needs credentials")
                    .hint("give `tls_certificate` and `tls_key`, or `tls_psk_file`"));
            }
            (Some(certificate), None) => {
                let client_ca = self.tls_client_ca.optional()?;
                let clients = match (self.tls_client_certificates.optional()?, &client_ca) {
                    (Some(mode), _) => mode.0,
                    (None, Some(_)) => ClientCertificates::Required,
                    (None, None) => ClientCertificates::Off,
                };
                if clients != ClientCertificates::Off && client_ca.is_none() {
                    return Err(self
                        .tls_client_certificates
                        .refusal("certificates can only be checked with a CA")
                        .hint("give `tls_client_ca`"));
                }
                TlsCredentials::Certificate { certificate, key: self.tls_key.get()?, clients, client_ca }
            }
        };
        Ok(Some(Tls { required, credentials }))
    }

    /// By default, a segment can reach `retained_max`: copies that are away get a quarter of the total.
    fn retained_total_max(&self) -> Result<usize, Failure> {
        match self.retained_total_max.optional()? {
            Some(_) => memory(&self.retained_total_max),
            None => Ok(memory(&self.retained_max)?.saturating_mul(4).max(RETAINED_TOTAL_BYTES)),
        }
    }

    /// The threads divide `clients_memory_max`, and each must be left with what a gateway needs.
    fn threads_max(&self) -> Result<usize, Failure> {
        let limits = self.limits()?;
        let part_bytes = limits.client_memory_bytes_max.max(CLIENTS_MEMORY_BYTES_MIN as usize);
        let possible = limits.clients_memory_bytes_max / part_bytes;
        match self.threads_max.optional()?.map(|max| max as usize) {
            None => Ok(available_parallelism().map_or(1, usize::from).min(THREADS_DEFAULT_MAX).min(possible)),
            Some(0) => Err(self.threads_max.refusal("out of range").hint("at least 1")),
            Some(max) if max > possible => Err(self
                .threads_max
                .refusal(format!("`clients_memory_max` is only enough for {possible}"))
                .hint("raise it: each thread needs 128MiB of it, or `client_memory_max` if that is more")),
            Some(max) => Ok(max),
        }
    }

    fn limits(&self) -> Result<ClientLimits, Failure> {
        let count = |max: u32| usize::try_from(max).unwrap_or(usize::MAX);
        let connections_max = self.connections_max.get_if(|max| *max > 0, "at least 1")?;
        let requests_max = self.client_requests_max.get_if(|max| *max > 0, "at least 1")?;
        let per_address = match self.connections_per_address_max.optional()? {
            Some(0) => {
                return Err(self.connections_per_address_max.refusal("out of range").hint("at least 1"));
            }
            Some(max) => max,
            None => connections_max,
        };
        let timeout = |setting: &Setting<Period>| {
            let is_sane = |period: &Period| (TIMEOUT_MIN..=TIMEOUT_MAX).contains(&period.0);
            setting.get_if(is_sane, "a timeout is 1s to 1h").map(|period| period.0)
        };
        let share = memory(&self.client_memory_max)?;
        let is_enough = |size: &Size| size.0 >= CLIENTS_MEMORY_BYTES_MIN;
        let total =
            self.clients_memory_max.get_if(is_enough, "at least 128MiB: twice the largest request")?;
        let total = usize::try_from(total.0).unwrap_or(usize::MAX);
        if total < share {
            return Err(self.clients_memory_max.refusal("less than `client_memory_max`"));
        }
        Ok(ClientLimits {
            connections_max: count(connections_max),
            connections_per_address_max: count(per_address),
            handshake_timeout: timeout(&self.handshake_timeout)?,
            peer_timeout: timeout(&self.peer_timeout)?,
            client_requests_max: count(requests_max),
            client_memory_bytes_max: share,
            clients_memory_bytes_max: total,
        })
    }
}

fn memory(setting: &Setting<Size>) -> Result<usize, Failure> {
    let size = setting.get_if(|size| size.0 >= MEMORY_BYTES_MIN, "at least 4MiB")?;
    usize::try_from(size.0).map_err(|_| setting.refusal("more than this machine can address"))
}
