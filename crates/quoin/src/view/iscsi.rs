//! What iSCSI initiators see of a volume, as text and as JSON.

use super::table;
use quoin_api::v1::{self, ReservationKind};
use quoin_gateway::convert;
use quoin_types::{ClusterId, VolumeId, hex};
use serde::Serialize;

/// A volume as an iSCSI target.
#[derive(Serialize)]
pub(crate) struct Target {
    pub(crate) target_name: String,
    naa: String,
    serial: String,
    successor: Option<String>,
    /// Left out unless it is known: lists of volumes come without.
    #[serde(flatten)]
    reservations: Option<Reservations>,
}

#[derive(Serialize)]
struct Reservations {
    reservation: Option<Reservation>,
    registrations: Vec<Registration>,
}

#[derive(Serialize)]
struct Reservation {
    #[serde(rename = "type")]
    kind: &'static str,
    holder: Option<String>,
}

#[derive(Serialize)]
struct Registration {
    initiator_port: String,
    /// A text, because many readers of JSON round numbers of 64 bits.
    key: String,
}

impl Target {
    /// `None` if the managers do not know iSCSI, or the volume is not served that way.
    pub(crate) fn of(volume: &v1::Volume) -> Option<Self> {
        let cluster =
            ClusterId::from_slice(&volume.cluster_id).filter(|_| !volume.retained && !volume.shared)?;
        let identity = convert::identity(cluster, volume.naming.as_ref()?, VolumeId(volume.id), &volume.name);
        Some(Self {
            naa: hex::encode(&identity.naa()),
            serial: identity.serial(),
            target_name: identity.target_name,
            successor: Some(volume.successor.clone()).filter(|name| !name.is_empty()),
            reservations: volume.reservations.as_ref().map(Reservations::from),
        })
    }

    /// Its lines in `volume show`.
    pub(crate) fn fields(&self) -> Vec<(&'static str, String)> {
        let mut fields =
            vec![("iSCSI target", self.target_name.clone()), ("identifier", format!("naa.{}", self.naa))];
        fields.extend(self.successor.clone().map(|gateway| ("next gateway", gateway)));
        if let Some(Reservations { reservation: Some(Reservation { kind, holder }), .. }) = &self.reservations
        {
            let holder = holder.as_deref().unwrap_or("all registrants").escape_debug();
            fields.push(("reservation", format!("{}, held by {holder}", kind.replace('_', " "))));
        }
        fields
    }

    /// The table of registered initiators, if there are any.
    pub(crate) fn registrations(&self) -> Option<String> {
        let row = |one: &Registration| vec![one.key.clone(), one.initiator_port.escape_debug().to_string()];
        let rows: Vec<_> = self.reservations.as_ref()?.registrations.iter().map(row).collect();
        (!rows.is_empty()).then(|| table::table(&["KEY", "INITIATOR PORT"], rows, 2, ""))
    }
}

impl From<&v1::Reservations> for Reservations {
    fn from(stored: &v1::Reservations) -> Self {
        let port = |one: &v1::Registration| format!("{},i,0x{}", one.initiator, hex::encode(&one.isid));
        let registration = |one| Registration { initiator_port: port(one), key: format!("{:#x}", one.key) };
        let holder = stored.registrations.iter().find(|one| one.holder).map(port);
        Self {
            reservation: kind(stored.kind()).map(|kind| Reservation { kind, holder }),
            registrations: stored.registrations.iter().map(registration).collect(),
        }
    }
}

fn kind(kind: ReservationKind) -> Option<&'static str> {
    Some(match kind {
        ReservationKind::Unspecified => return None,
        ReservationKind::WriteExclusive => "write_exclusive",
        ReservationKind::ExclusiveAccess => "exclusive_access",
        ReservationKind::WriteExclusiveRegistrantsOnly => "write_exclusive_registrants_only",
        ReservationKind::ExclusiveAccessRegistrantsOnly => "exclusive_access_registrants_only",
        ReservationKind::WriteExclusiveAllRegistrants => "write_exclusive_all_registrants",
        ReservationKind::ExclusiveAccessAllRegistrants => "exclusive_access_all_registrants",
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_target_shows_its_names_and_who_has_reserved_it() {
        let naming =
            v1::Naming { target_prefix: "iqn.2001-04.org.example".into(), ieee_company_id: Some(0xac_de48) };
        let mut volume = v1::Volume {
            id: 7,
            name: "Vol1".into(),
            cluster_id: vec![1; 16],
            naming: Some(naming),
            ..Default::default()
        };
        let listed = json!(Target::of(&volume));
        assert_eq!(listed["target_name"], "iqn.2001-04.org.example:7.vol1");
        assert!(
            listed["naa"].as_str().unwrap().starts_with("6acde48") && listed.get("registrations").is_none()
        );

        let holder = v1::Registration {
            initiator: "a\x1b".into(),
            isid: vec![2; 6],
            key: 0xabc,
            holder: true,
            all_target_ports: false,
        };
        volume.reservations =
            Some(v1::Reservations { registrations: vec![holder], kind: 3, ..Default::default() });
        let (target, port) = (Target::of(&volume).unwrap(), "a\x1b,i,0x020202020202");
        assert_eq!(json!(target)["reservation"], json!({ "type": "exclusive_access", "holder": port }));
        assert_eq!(json!(target)["registrations"], json!([{ "initiator_port": port, "key": "0xabc" }]));
        assert_eq!(target.fields()[2].1, r"exclusive access, held by a\u{1b},i,0x020202020202");
        assert!(target.registrations().unwrap().contains(r"0xabc  a\u{1b},i,"));
    }
}
