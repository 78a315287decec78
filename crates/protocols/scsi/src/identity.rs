//! The names of the disk and of the ports at both ends. Hosts store them, so their form must never change.

use crate::limits::NAME_BYTES_MAX;
use bytes::BufMut;

/// All gateways together are one target port. This is its relative identifier and its portal group tag.
pub(crate) const TARGET_PORT: u16 = 1;
/// The protocol identifier of iSCSI (SPC-4 7.6.1).
pub(crate) const ISCSI: u8 = 0x5;

/// What the identifiers of a disk are made from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The cluster's random id.
    pub cluster: [u8; 16],
    /// The volume's number, which the cluster never reuses.
    pub volume: u64,
    /// The IEEE company id (24 bits), if the cluster was created with one.
    pub company: Option<u32>,
    /// The iSCSI name of the target.
    pub target_name: String,
}

impl Identity {
    /// The serial number. The volume comes first, because some hosts keep only the first 20 characters.
    pub fn serial(&self) -> String {
        format!("{}-{:032x}", self.volume, u128::from_be_bytes(self.cluster))
    }

    /// The NAA designator (SPC-4 7.8.6.6): 16 bytes of type 6 with a company id, otherwise 8 bytes of type 3.
    ///
    /// Its 100 or 60 free bits are the sum of cluster id and volume number. Unlike a hash, a sum keeps the volumes of
    /// a cluster apart for certain. Unlike two fields, it uses all bits to keep clusters apart.
    pub fn naa(&self) -> Vec<u8> {
        const LOCALLY_ASSIGNED: u64 = 3 << 60;
        const REGISTERED_EXTENDED: u128 = 6 << 124;
        let sum = u128::from_be_bytes(self.cluster).wrapping_add(self.volume.into());
        match self.company {
            None => (LOCALLY_ASSIGNED | (sum % (1 << 60)) as u64).to_be_bytes().into(),
            Some(company) => {
                let company = u128::from(company & 0xff_ffff) << 100;
                (REGISTERED_EXTENDED | company | (sum % (1 << 100))).to_be_bytes().into()
            }
        }
    }
}

/// The initiator's end of a session. With only one target port, it identifies an I_T nexus across sessions.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct InitiatorPort {
    /// The initiator's iSCSI name, in lower case.
    pub name: String,
    /// The initiator's part of the session id.
    pub isid: [u8; 6],
}

impl InitiatorPort {
    /// The first byte of a TransportID that names an iSCSI port, not a whole initiator.
    const FORMAT: u8 = 0x40 | ISCSI;
    const SEPARATOR: &str = ",i,0x";

    /// The TransportID (SPC-4 7.6.4.6).
    pub(crate) fn transport_id(&self) -> Vec<u8> {
        let isid = self.isid.iter().fold(0, |isid, byte| isid << 8 | u64::from(*byte));
        let text = name_string(&self.name, &format!("{}{isid:012x}", Self::SEPARATOR));
        let mut out = vec![Self::FORMAT, 0];
        out.put_u16(text.len() as u16);
        out.extend(text);
        out
    }

    pub(crate) fn from_transport_id(bytes: &[u8]) -> Option<Self> {
        let (&[format, _, high, low], text) = bytes.split_first_chunk()?;
        let text = text.get(..usize::from(u16::from_be_bytes([high, low])))?;
        let text = std::ffi::CStr::from_bytes_until_nul(text).ok()?.to_str().ok()?;
        let (name, isid) = text.rsplit_once(Self::SEPARATOR)?;
        let valid = format == Self::FORMAT
            && (1..=NAME_BYTES_MAX).contains(&name.len())
            && !name.contains(|c: char| c.is_control() || c.is_whitespace())
            && isid.len() == 12
            && isid.bytes().all(|digit| digit.is_ascii_hexdigit());
        let [_, _, isid @ ..] = u64::from_str_radix(isid, 16).ok()?.to_be_bytes();
        valid.then(|| Self { name: name.to_ascii_lowercase(), isid })
    }
}

/// An iSCSI name with a suffix, terminated and padded with NULs to a multiple of four bytes (SPC-4 7.8.6.11).
pub(crate) fn name_string(name: &str, suffix: &str) -> Vec<u8> {
    let mut out: Vec<u8> = name.bytes().take(NAME_BYTES_MAX).chain(suffix.bytes()).collect();
    out.resize((out.len() + 1).next_multiple_of(4), 0);
    out
}
