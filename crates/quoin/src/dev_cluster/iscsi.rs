//! The iSCSI portal of a dev cluster: its options, and the rule that admits this machine.

use super::layout::{Layout, write_atomically};
use super::ports::Ports;
use super::state::reachable;
use crate::failure::Failure;
use crate::options::value::{HostPort, Value};
use crate::view::iscsi::Target;
use clap::Args;
use quoin_api::v1::Volume;
use serde::{Deserialize, Serialize};
use std::fs::{self, Permissions};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

const LISTEN_DEFAULT: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), quoin_iscsi::PORT_DEFAULT);

const LOOPBACK_RULE: &str = r#"# Written by `quoin dev` if it is missing. Changes take effect while the cluster runs.

[[allow]]
volumes = ["*"]
networks = ["127.0.0.0/8", "::1"]
"#;

/// Each of these options turns iSCSI on.
#[derive(Clone, PartialEq, Debug, Default, Args)]
pub(crate) struct IscsiArgs {
    /// Serve iSCSI too, to the initiators of this machine
    #[arg(long)]
    iscsi: bool,
    /// Where iSCSI is served; port 0 chooses a free one [default: 127.0.0.1:3260, or a free port]
    #[arg(long, value_name = "IP:PORT")]
    iscsi_listen: Option<SocketAddr>,
    /// A file with your own access rules and CHAP secrets for iSCSI
    #[arg(long, value_name = "FILE")]
    iscsi_access_file: Option<PathBuf>,
    /// Where initiators reach the gateway, if not at --iscsi-listen: HOST:PORT,…
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = HostPort::read)]
    iscsi_advertise: Vec<HostPort>,
}

/// The part of `cluster.json` that is about iSCSI.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Portal {
    /// `None` if iSCSI is not served.
    #[serde(rename = "iscsi")]
    pub(crate) listen: Option<SocketAddr>,
    #[serde(rename = "iscsi_access_file")]
    access_file: Option<PathBuf>,
    #[serde(rename = "iscsi_advertise")]
    advertise: Vec<String>,
}

impl Portal {
    /// The portal of the last start, with what is asked for now.
    pub(crate) fn plan(mut self, args: &IscsiArgs, ports: &mut Ports) -> Result<Self, Failure> {
        if self.listen.is_none() && *args == IscsiArgs::default() {
            return Ok(self);
        }
        self.listen = Some(listen(args.iscsi_listen, self.listen, ports)?);
        if let Some(path) = &args.iscsi_access_file {
            let path = std::path::absolute(path).ok().filter(|path| path.to_str().is_some());
            self.access_file = Some(
                path.ok_or_else(|| Failure::bad_usage("the path of --iscsi-access-file must be UTF-8"))?,
            );
        }
        if !args.iscsi_advertise.is_empty() {
            self.advertise = args.iscsi_advertise.iter().map(|address| address.0.clone()).collect();
        }
        Ok(self)
    }

    /// The gateway's access file, if it serves iSCSI.
    pub(crate) fn access_file(&self, layout: &Layout) -> Option<PathBuf> {
        self.listen.map(|_| self.access_file.clone().unwrap_or_else(|| layout.iscsi_access()))
    }

    /// The gateway's advertised addresses, if it serves iSCSI.
    pub(crate) fn advertise(&self) -> Option<String> {
        let own = reachable(self.listen?);
        Some(if self.advertise.is_empty() { own.to_string() } else { self.advertise.join(",") })
    }

    /// Writes the default access file, if it is needed and missing.
    pub(crate) fn write_rule(&self, layout: &Layout) -> Result<(), Failure> {
        let path = layout.iscsi_access();
        if self.access_file(layout).as_ref() != Some(&path) || path.exists() {
            return Ok(());
        }
        write_atomically(&path, LOOPBACK_RULE)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))
            .map_err(|error| Failure::io(format_args!("protect {}", path.display()), &error))
    }

    /// A volume's URI, as libiscsi and QEMU take it.
    pub(crate) fn uri(&self, volume: &Volume) -> Option<String> {
        Some(format!("iscsi://{}/{}/0", reachable(self.listen?), Target::of(volume)?.target_name))
    }
}

/// A port that the user chose must be free. Otherwise any free port will do if the usual one is taken.
fn listen(
    chosen: Option<SocketAddr>,
    former: Option<SocketAddr>,
    ports: &mut Ports,
) -> Result<SocketAddr, Failure> {
    let mut wanted = chosen.or(former).unwrap_or(LISTEN_DEFAULT);
    if wanted.port() == 0 {
        wanted.set_port(former.map_or(0, |former| former.port()));
    }
    if wanted.port() != 0 && ports.take(wanted) {
        return Ok(wanted);
    }
    if chosen.is_some_and(|chosen| chosen.port() != 0) {
        let message = format!("cannot serve iSCSI at {wanted}: the address is in use or not this machine's");
        return Err(Failure::failed(message).hint("--iscsi-listen 127.0.0.1:0 chooses a free port"));
    }
    Ok(SocketAddr::new(wanted.ip(), ports.free()?.port()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_gateway::access::Initiator;
    use quoin_gateway_shell::AccessFile;

    fn at(address: SocketAddr) -> IscsiArgs {
        IscsiArgs { iscsi_listen: Some(address), ..IscsiArgs::default() }
    }

    #[test]
    fn a_portal_stays_and_only_moves_if_its_port_was_not_asked_for() {
        let (nothing, mut ports) = (IscsiArgs::default(), Ports::new());
        assert_eq!(Portal::default().plan(&nothing, &mut ports).unwrap().listen, None);
        let first = Portal::default().plan(&at("127.0.0.1:0".parse().unwrap()), &mut Ports::new()).unwrap();
        assert_eq!(first.clone().plan(&nothing, &mut ports).unwrap(), first);
        let taken = first.listen.unwrap();
        assert_ne!(first.clone().plan(&nothing, &mut ports).unwrap().listen.unwrap(), taken);
        assert!(first.plan(&at(taken), &mut ports).unwrap_err().message.contains("in use"));
    }

    #[test]
    fn the_default_rule_admits_only_this_machine() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::prepare(directory.path()).unwrap();
        layout.make_dirs().unwrap();
        let portal = Portal { listen: Some(LISTEN_DEFAULT), ..Portal::default() };
        portal.write_rule(&layout).unwrap();
        let rules = AccessFile::open(portal.access_file(&layout).as_deref()).unwrap().rules();
        let admits = |address: &str| {
            rules
                .grant(Initiator { name: "any", address: address.parse().unwrap(), user: None }, "v")
                .is_some()
        };
        assert_eq!(["127.0.0.1", "::1", "192.0.2.1"].map(admits), [true, true, false]);
    }
}
