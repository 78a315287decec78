//! Where the processes of all roles run. This is stored because it matters most when they cannot be asked: a machine
//! that fails may take the leader along. Placement does not use it, and follows [`crate::machine`].

use crate::codec::{Codec, CodecError, codec};
use crate::{State, rules};
use quoin_api::v1::{self, host_record};
use quoin_types::{GatewayId, NodeId};
use std::collections::BTreeMap;

/// A process of any role, across its restarts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Process {
    /// A storage node.
    Node(NodeId),
    /// The cluster manager with this address. Its number would not do, because its replacement has the same.
    Manager(String),
    /// A gateway.
    Gateway(GatewayId),
    /// The mover with this name.
    Mover(String),
}

impl Process {
    /// Its id, if it is a storage node.
    pub fn node(&self) -> Option<NodeId> {
        if let Self::Node(id) = self { Some(*id) } else { None }
    }
}

/// Where a process runs, as it says itself. What it has not said is empty.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Host {
    /// Its setting `machine`, or else the id of the kernel's boot.
    pub machine: String,
    /// The host name.
    pub name: String,
}

codec!(Host <=> v1::Host { machine, name });

impl Host {
    /// Keeps what is fit to be stored and shown. Text in backticks would pass for a suggested command.
    pub fn reported(machine: &str, name: &str) -> Self {
        let is_plain = |text: &str| rules::check_text(text, "host").is_ok() && !text.contains('`');
        let plain = |text: &str| if is_plain(text) { text.to_owned() } else { String::new() };
        Self { machine: plain(machine), name: plain(name) }
    }
}

/// A process and its host, as they are stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostRecord {
    /// The process.
    pub process: Process,
    /// `None` if the process is to be forgotten.
    pub host: Option<Host>,
}

impl Codec<v1::HostRecord> for HostRecord {
    fn to_message(&self) -> v1::HostRecord {
        let process = match &self.process {
            Process::Node(id) => host_record::Process::Node(id.0),
            Process::Manager(address) => host_record::Process::Manager(address.clone()),
            Process::Gateway(id) => host_record::Process::Gateway(id.0.clone()),
            Process::Mover(name) => host_record::Process::Mover(name.clone()),
        };
        v1::HostRecord { process: Some(process), host: self.host.to_message() }
    }

    fn from_message(message: v1::HostRecord) -> Result<Self, CodecError> {
        let process = match message.process.ok_or(CodecError::Unknown("role"))? {
            host_record::Process::Node(id) => Process::Node(NodeId(id)),
            host_record::Process::Manager(address) => Process::Manager(address),
            host_record::Process::Gateway(name) => Process::Gateway(GatewayId(name)),
            host_record::Process::Mover(name) => Process::Mover(name),
        };
        Ok(Self { process, host: Codec::from_message(message.host)? })
    }
}

impl State {
    /// Where each process ran when a leader last heard from it.
    pub fn hosts(&self) -> &BTreeMap<Process, Host> {
        &self.hosts
    }

    pub(crate) fn put_host(&mut self, HostRecord { process, host }: HostRecord) {
        match host {
            Some(host) => self.hosts.insert(process, host),
            None => self.hosts.remove(&process),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_names_are_kept() {
        for name in ["a\nb", "`quoin node remove a`", "x".repeat(300).as_str()] {
            assert_eq!(
                Host::reported("rack-1", name),
                Host { machine: "rack-1".into(), name: String::new() }
            );
        }
    }

    #[test]
    fn hosts_survive_a_snapshot() {
        let mut state = State::default();
        let gateway = Process::Gateway(GatewayId("a".into()));
        for process in
            [Process::Node(NodeId(1)), Process::Manager("a".into()), gateway, Process::Mover("a".into())]
        {
            state.put_host(HostRecord { process, host: Some(Host::reported("boot", "host-1")) });
        }
        let restored = crate::codec::state::from_bytes(&state.encode()).unwrap();
        assert_eq!(restored.hosts().len(), 4);
        assert_eq!(restored.hosts(), state.hosts());
    }
}
