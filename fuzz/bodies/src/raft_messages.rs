//! The target for Raft's messages. Three real managers talk, and between their messages they get forged ones.

use crate::source::Source;
use prost::Message as _;
use quoin_api::v1;
use quoin_cluster_manager::member::{MemberError, OutboundMessage, Request};
use quoin_disk::MemDir;
use quoin_fleet::network::{Network, peers};
use raft::eraftpb::{ConfChangeSingle, ConfChangeV2, ConfState, Entry, Message, Snapshot, SnapshotMetadata};
use std::time::Duration;

const MANAGERS: u64 = 3;
const TICK: Duration = Duration::from_millis(100);
const STEPS_MAX: usize = 32;
/// Managers that were told different things may never agree again, and then answer each other for ever.
const ROUNDS_MAX: usize = 12;
/// Enough for an election.
const ELECTION_TICKS: usize = 25;

struct Group {
    network: Network,
    directories: [MemDir; MANAGERS as usize],
    /// All Raft messages so far. They say which process speaks for a member, so a forger begins with one of them.
    sent: Vec<v1::RaftEnvelope>,
}

/// No message makes a manager panic, now or when it starts again. It only ends if an impossible change of the members is
/// committed.
pub(crate) fn messages(input: &[u8]) {
    let directories = std::array::from_fn(|_| MemDir::new());
    let mut group = Group { network: Network::new(1), directories, sent: Vec::new() };
    (1..=MANAGERS).for_each(|machine| group.start(machine));
    while group.network.leader().is_none() {
        group.pass(1);
    }
    let mut source = Source(input);
    for _ in 0..STEPS_MAX {
        if group.step(&mut source).is_none() {
            break;
        }
        group.talk();
    }
    group.pass(3);
    (1..=MANAGERS).for_each(|machine| group.start(machine));
    group.pass(ELECTION_TICKS);
}

impl Group {
    fn start(&mut self, machine: u64) {
        let config = self.network.config(machine, peers(MANAGERS));
        self.network.start(machine, config, &self.directories[machine as usize - 1]);
    }

    fn pass(&mut self, ticks: usize) {
        for _ in 0..ticks {
            let now = self.network.now + TICK;
            self.network.now = now;
            self.network.members.values_mut().for_each(|member| member.tick(now));
            self.talk();
        }
    }

    fn talk(&mut self) {
        for _ in 0..ROUNDS_MAX {
            (1..=MANAGERS).for_each(|machine| self.advance(machine));
            if std::iter::from_fn(|| self.network.deliver_next()).count() == 0 {
                return;
            }
        }
    }

    fn advance(&mut self, machine: u64) {
        let (now, mut outbox) = (self.network.now, Vec::new());
        let Some(member) = self.network.members.get_mut(&machine) else { return };
        match member.advance(now, &mut |message| outbox.push(message)) {
            Ok(()) => drop(member.take_answers()),
            Err(MemberError::Raft(raft::Error::ConfChangeError(_))) => return self.network.lose(machine),
            Err(error) => panic!("a message has ended a manager: {error}"),
        }
        for message in outbox {
            if let OutboundMessage::Raft { envelope, .. } = &message {
                self.sent.push(envelope.clone());
            }
            self.network.send(machine, message);
        }
    }

    fn step(&mut self, source: &mut Source<'_>) -> Option<()> {
        let machine = 1 + source.pick(MANAGERS as usize)? as u64;
        match source.pick(16)? {
            0 => self.start(machine),
            1 => self.pass(2),
            2 => self.pass(ELECTION_TICKS),
            // A cut link leaves a follower behind, or a leader with entries that are not committed.
            3 => {
                let (other, until) = (machine % MANAGERS + 1, self.network.now + TICK * 30);
                self.network.cut_until.insert((machine.min(other), machine.max(other)), until);
            }
            4 => self.ask(v1::GetQuotasRequest {}.into()),
            5 => self.ask(v1::RenameClusterRequest { name: format!("name-{machine}") }.into()),
            _ => self.forge(source)?,
        }
        Some(())
    }

    fn ask(&mut self, request: Request) {
        if let Some(leader) = self.network.leader() {
            let id = self.network.request_id();
            self.network.request(leader, id, request);
        }
    }

    /// Delivers a recent message again, with some fields changed or with any bytes.
    fn forge(&mut self, source: &mut Source<'_>) -> Option<()> {
        let mut envelope = self.sent.iter().nth_back(source.pick(self.sent.len())?)?.clone();
        let member = self.network.members.get_mut(&envelope.to)?;
        let mut message = Message::decode(&*envelope.message).expect("a manager has sent it");
        let edits = source.pick(8)?;
        for _ in 0..edits {
            edit(&mut message, source, || member.state().encode())?;
        }
        envelope.message = if edits == 0 { source.slice()?.to_vec() } else { message.encode_to_vec() };
        member.on_message(&envelope, self.network.now);
        Some(())
    }
}

/// Most numbers only matter if they are nearly right.
fn change(number: &mut u64, source: &mut Source<'_>) -> Option<()> {
    *number = match source.pick(12)? {
        near @ 0..8 => number.saturating_add(near as u64).saturating_sub(3),
        8 => 0,
        _ => source.number()?,
    };
    Some(())
}

fn edit(message: &mut Message, source: &mut Source<'_>, state: impl Fn() -> Vec<u8>) -> Option<()> {
    match source.pick(16)? {
        0 | 1 => message.msg_type = source.pick(20)? as i32,
        2 => change(&mut message.term, source)?,
        3 => change(&mut message.log_term, source)?,
        4 => change(&mut message.index, source)?,
        5 => change(&mut message.commit, source)?,
        6 => change(&mut message.commit_term, source)?,
        7 => change(&mut message.reject_hint, source)?,
        8 => change(&mut message.request_snapshot, source)?,
        9 => message.reject = !message.reject,
        10 => message.context = source.slice()?.to_vec(),
        11 => message.priority = source.number()? as i64,
        12 => message.entries.truncate(source.pick(3)?),
        13 | 14 => {
            let index = message.index.saturating_add(1 + message.entries.len() as u64);
            let mut entry = Entry { index, term: message.term, ..Entry::default() };
            change(&mut entry.term, source)?;
            entry.entry_type = source.pick(4)? as i32;
            if entry.entry_type != 0 {
                entry.data = change_of_members(source)?.encode_to_vec();
            }
            message.entries.push(entry);
        }
        _ => {
            let mut metadata = SnapshotMetadata {
                conf_state: Some(members(source)?),
                index: message.commit,
                term: message.term,
            };
            change(&mut metadata.index, source)?;
            change(&mut metadata.term, source)?;
            message.snapshot = Some(Snapshot { data: state(), metadata: Some(metadata) });
        }
    }
    Some(())
}

fn change_of_members(source: &mut Source<'_>) -> Option<ConfChangeV2> {
    let (transition, steps) = (source.pick(4)? as i32, source.pick(4)?);
    let step =
        |_| Some(ConfChangeSingle { change_type: source.pick(4)? as i32, node_id: source.pick(5)? as u64 });
    Some(ConfChangeV2 {
        transition,
        changes: (0..steps).map(step).collect::<Option<_>>()?,
        context: Vec::new(),
    })
}

/// Each list has the ids whose bits are set in one byte. Three of them are usually empty.
fn members(source: &mut Source<'_>) -> Option<ConfState> {
    let ids = |bits: u8| Vec::from_iter((1..=4).filter(|id| bits >> (id - 1) & 1 == 1));
    let voters = ids(source.u8()?);
    let mut rare = || source.u8().map(|bits| ids(if bits < 64 { bits } else { 0 }));
    let (learners, voters_outgoing, learners_next) = (rare()?, rare()?, rare()?);
    Some(ConfState { voters, learners, voters_outgoing, learners_next, auto_leave: source.pick(4)? == 0 })
}
