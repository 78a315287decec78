//! What managers say about themselves, parsed when it arrives.

use crate::identity::{Start, start_from_message};
use quoin_api::v1;
use quoin_types::{ClusterId, DirectoryId, HistoryId, InstanceId};
use std::collections::BTreeMap;

/// The most peers that a greeting may name, and the longest address: a greeting is small, whoever sends it.
const PEERS_MAX: usize = 64;
const ADDRESS_BYTES_MAX: usize = 300;
const AUTHORITY_BYTES_MAX: usize = 300;

/// Who a manager says it is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Introduction {
    pub(crate) directory: DirectoryId,
    pub(crate) start: Start,
    /// Its configured number.
    pub(crate) number: u64,
    /// Its address according to its configuration.
    pub(crate) address: String,
    /// Its member id in raft; `None` if its directory belongs to no cluster.
    pub(crate) member: Option<u64>,
    pub(crate) history: Option<HistoryId>,
    pub(crate) cluster_id: Option<ClusterId>,
    /// Whether its directory was a member once, and is not empty.
    pub(crate) was_member: bool,
    /// The newest format of the state that it knows.
    pub(crate) format: u32,
    /// The ids of the CAs whose keys it has.
    pub(crate) authorities: Vec<Vec<u8>>,
    /// If it is not a member, its peers and the processes that answer there.
    pub(crate) peers: BTreeMap<u64, Option<InstanceId>>,
}

/// The membership that a cluster has given to a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Admission {
    pub(crate) directory: DirectoryId,
    pub(crate) history: HistoryId,
    pub(crate) member: u64,
}

/// What an answer says about the manager that greeted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct AboutUs {
    pub(super) known_start: Option<(DirectoryId, Start)>,
    pub(super) admission: Option<Admission>,
    pub(super) is_removed: bool,
}

/// The result of a greeting.
#[derive(Clone, PartialEq, Debug)]
pub enum Greeted {
    /// A manager answered with this.
    Answer(Box<v1::Greeting>),
    /// Nobody answered.
    Silent,
}

/// Parses a greeting; `None` if it makes no sense.
pub(super) fn read(message: &v1::Greeting) -> Option<Introduction> {
    let known =
        |bytes: &[u8]| if bytes.is_empty() { Some(None) } else { InstanceId::from_slice(bytes).map(Some) };
    let authority_bytes: usize = message.authorities.iter().map(|id| id.len() + 1).sum();
    if message.peers.len() > PEERS_MAX
        || authority_bytes > AUTHORITY_BYTES_MAX
        || message.address.len() > ADDRESS_BYTES_MAX
    {
        return None;
    }
    let peers = message.peers.iter().map(|peer| Some((peer.number, known(&peer.process)?)));
    let process = InstanceId::from_slice(&message.process)?;
    Some(Introduction {
        directory: DirectoryId::from_slice(&message.directory)?,
        start: Start { count: message.starts, process },
        number: message.number,
        address: message.address.clone(),
        member: Some(message.member).filter(|member| *member > 0),
        history: HistoryId::from_slice(&message.history),
        cluster_id: ClusterId::from_slice(&message.cluster_id),
        was_member: message.was_member,
        format: message.format,
        authorities: message.authorities.clone(),
        peers: peers.collect::<Option<_>>()?,
    })
}

pub(super) fn write(who: &Introduction) -> v1::Greeting {
    let peers = who.peers.iter().map(|(number, process)| v1::FoundPeer {
        number: *number,
        process: process.map(|process| process.0.to_vec()).unwrap_or_default(),
    });
    v1::Greeting {
        process: who.start.process.0.to_vec(),
        directory: who.directory.0.to_vec(),
        starts: who.start.count,
        number: who.number,
        address: who.address.clone(),
        member: who.member.unwrap_or_default(),
        history: who.history.map(|id| id.0.to_vec()).unwrap_or_default(),
        cluster_id: who.cluster_id.map(|id| id.0.to_vec()).unwrap_or_default(),
        format: who.format,
        authorities: who.authorities.clone(),
        peers: peers.collect(),
        was_member: who.was_member,
        known_start: None,
        admission: None,
        removed: false,
        newest_history: None,
        version: String::new(),
        host: None,
    }
}

/// What an answer says about the manager that greeted.
pub(super) fn about_us(message: &v1::Greeting) -> AboutUs {
    let admission = message.admission.as_ref().and_then(|admission| {
        let history = HistoryId::from_slice(&admission.history)?;
        let directory = DirectoryId::from_slice(&admission.directory)?;
        (admission.member > 0).then_some(Admission { directory, history, member: admission.member })
    });
    let known_start = message.known_start.as_ref().and_then(start_from_message);
    AboutUs { known_start, admission, is_removed: message.removed }
}
