//! How to connect to a volume.

use crate::view::{Cell, Part, Section};
use quoin_api::v1::{Gateway, Volume, VolumeSummary};
use quoin_diagnosis::states::{self, Mood};
use std::net::SocketAddr;

/// How many gateways are named, and how many addresses of each.
const NAMED_MAX: usize = 3;

pub(super) fn section(volume: &Volume, summary: &VolumeSummary, gateways: &[Gateway]) -> Section {
    if let Some(reason) = obstacle(volume, summary) {
        return Section::new("Connect", [Part::text(reason)]);
    }
    let published = volume.publication.as_ref().map(|publication| publication.gateway.as_str());
    // Only one gateway at a time can have a volume that is not shared.
    let only = published.or(volume.serving_gateway()).filter(|_| !volume.shared);
    let usable = gateways.iter().filter(|gateway| {
        states::gateway_state(gateway).0 == Mood::Good
            && only.is_none_or(|name| name == gateway.id)
            && (!volume.shared || volume.is_published_to(&gateway.id))
    });
    let place = format!("as root, on the machine of {}", only.unwrap_or("a gateway"));
    let directory = format!("/mnt/{}", volume.name.replace(['/', ':'], "-"));
    let command = |words: &[&str]| Cell::code(shlex::try_join(words.iter().copied()).unwrap_or_default());
    let mut ways = Vec::new();
    if !volume.shared {
        ways.push(("Filesystem", command(&["quoin", "mount", &volume.name, &directory]).note(&place)));
    }
    ways.push(("Linux disk", command(&["quoin", "attach", &volume.name]).note(place)));
    let mut portals = Vec::new();
    for gateway in usable.take(NAMED_MAX) {
        let addresses = gateway.nbd_address.split(", ").take(NAMED_MAX);
        ways.extend(addresses.filter_map(|address| Some(("NBD", nbd(&volume.name, gateway, address)?))));
        portals.extend(gateway.iscsi_addresses.iter().map(String::as_str));
    }
    if let Some(naming) = volume.naming.as_ref().filter(|_| !portals.is_empty() && !volume.shared) {
        let target = quoin_iscsi::target_name(&naming.target_prefix, volume.id, &volume.name);
        ways.push(("iSCSI", Cell::code(target).note(format!("LUN 0 at {}", portals.join(", ")))));
    }
    Section::new("Connect", [Part::Facts(ways)]).note(
        "The gateway's access rules must admit the client. If it requires TLS, write nbds instead of nbd.",
    )
}

/// Why people should not, or cannot, connect to it themselves.
fn obstacle(volume: &Volume, summary: &VolumeSummary) -> Option<String> {
    let name = &volume.name;
    Some(if volume.bin.is_some() {
        format!("This volume is in the bin. `quoin volume undelete {name}` brings it back.")
    } else if volume.retained {
        "This volume was deleted. Clone one of its snapshots to use that.".to_owned()
    } else if volume.standby.is_some() {
        format!("A standby admits no clients until `quoin standby promote {name}`.")
    } else if volume.demotion.is_some() {
        "This volume was demoted so that another site can take over. It admits no clients.".to_owned()
    } else if !summary.claim.is_empty() {
        format!(
            "Pods in its namespace use it with `persistentVolumeClaim: {{claimName: {}}}`.",
            summary.claim
        )
    } else if volume.guarded && volume.publication.is_none() {
        format!("This volume is guarded. `quoin volume publish {name} GATEWAY` lets a gateway open it.")
    } else {
        return None;
    })
}

/// The URI of a volume at one of the addresses on which a gateway listens.
fn nbd(volume: &str, gateway: &Gateway, address: &str) -> Option<Cell> {
    let local = format!("on the machine of {}", gateway.id);
    if let Some(path) = address.strip_prefix("unix://") {
        return Some(Cell::code(format!("nbd+unix:///{volume}?socket={}", encoded(path))).note(local));
    }
    let socket: SocketAddr = address.parse().ok()?;
    let host = if gateway.host.is_empty() { &gateway.id } else { &gateway.host };
    let authority =
        if socket.ip().is_unspecified() { format!("{host}:{}", socket.port()) } else { socket.to_string() };
    let place = if socket.ip().is_loopback() { local } else { format!("through {}", gateway.id) };
    Some(Cell::code(format!("nbd://{authority}/{volume}")).note(place))
}

/// A path as the value in a URI. NBD clients do not read `+` as a space.
fn encoded(path: &str) -> String {
    let form: String = url::form_urlencoded::byte_serialize(path.as_bytes()).collect();
    form.replace('+', "%20").replace("%2F", "/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_has_an_address_that_a_client_can_use() {
        let gateway = Gateway { id: "gw".to_owned(), host: "host-1".to_owned(), ..Gateway::default() };
        let shown =
            |address| nbd("team/db", &gateway, address).map(|cell| format!("{} {}", cell.text, cell.note));
        for (address, expected) in [
            ("0.0.0.0:10809", Some("nbd://host-1:10809/team/db through gw")),
            ("[::1]:10809", Some("nbd://[::1]:10809/team/db on the machine of gw")),
            ("unix:///a b/nbd.sock", Some("nbd+unix:///team/db?socket=/a%20b/nbd.sock on the machine of gw")),
            ("", None),
        ] {
            assert_eq!(shown(address).as_deref(), expected);
        }
    }
}
