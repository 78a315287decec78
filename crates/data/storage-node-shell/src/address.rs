//! The address at which the cluster reaches this node.

use crate::{Config, RunError};
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpListener;

const LOOK_AGAIN: Duration = Duration::from_secs(1);
const LOOKS_PER_WARNING: u32 = 30;

/// With `advertise_network`, it waits for an address there. Any other would put the data on the wrong network.
pub(super) async fn find(config: &Config, listener: &TcpListener) -> Result<String, RunError> {
    let listen = listener.local_addr().map_err(RunError::io("the data plane's address"))?;
    let Some(network) = config.advertise_network else {
        return Ok(config.advertise.clone().unwrap_or_else(|| listen.to_string()));
    };
    loop {
        for look in 0..LOOKS_PER_WARNING {
            let own = if_addrs::get_if_addrs().map_err(RunError::io(
                "cannot list this machine's addresses for `advertise_network` (under systemd, set `advertise` instead)",
            ))?;
            if let Some(address) = only_one_in(network, own.iter().map(if_addrs::Interface::ip))? {
                return Ok(SocketAddr::new(address, listen.port()).to_string());
            }
            if look == 0 {
                tracing::warn!(%network, "this machine has no address in `advertise_network`; waiting for one");
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
}

/// In a routed mesh, several interfaces have the same address.
fn only_one_in(network: IpNet, own: impl Iterator<Item = IpAddr>) -> Result<Option<IpAddr>, RunError> {
    let found: BTreeSet<IpAddr> = own.filter(|address| network.contains(address)).collect();
    if found.len() > 1 {
        return Err(RunError::SeveralAddresses(
            Vec::from_iter(found.iter().map(IpAddr::to_string)).join(", "),
        ));
    }
    Ok(found.first().copied())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_address_in_the_network_is_announced() {
        let own = ["192.0.2.1", "192.0.2.9", "198.51.100.1", "198.51.100.1", "2001:db8::1"];
        let find =
            |network: &str| only_one_in(network.parse().unwrap(), own.iter().map(|ip| ip.parse().unwrap()));
        assert_eq!(find("198.51.100.0/24").unwrap(), own[2].parse().ok());
        assert_eq!(find("2001:db8::/64").unwrap(), own[4].parse().ok());
        assert_eq!(find("203.0.113.0/24").unwrap(), None);
        assert!(find("192.0.2.0/24").unwrap_err().to_string().contains("192.0.2.1, 192.0.2.9"));
    }
}
