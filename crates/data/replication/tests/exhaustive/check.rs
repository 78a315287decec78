//! Records what was seen of a run so far, and checks the rules that hold in every state.

use crate::managers::{Members, is_majority};
use crate::node::Node;
use crate::state::{Ask, Bounds, GATEWAYS, NODES, Part, State};
use crate::store::{BLOCKS, Image};
use quoin_replication::writer::{Completion, Failure, Token};
use quoin_types::{Durability, Epoch, Generation, ReplicaRole, Seq, mark};
use quoin_wire::{EpochStart, Message, Point, StartEpoch};

/// Stands for the snapshot among the numbers of writes.
const SNAPSHOT: u8 = 0;

/// A set of writes, one bit for each number. 0 stands for the content before the first write.
type Set = u8;

fn has(set: Set, number: u8) -> bool {
    set & 1 << number != 0
}

/// One block as its clients see it: a register with unique values. Gibbons and Korach's test is exact for it: the
/// operations have no valid order if and only if there are two values that must each come before the other.
#[derive(Clone, Hash, Debug)]
struct Register {
    /// Values whose write was acknowledged, or that were read. All operations that begin from now on come after them.
    established: Set,
    /// For each value: those that were established before an operation on it began.
    before: Vec<Set>,
}

impl Register {
    fn began_after(&mut self, value: u8, earlier: Set) {
        self.before[value as usize] |= earlier & !(1 << value);
    }

    fn contradiction(&self, value: u8) -> Option<u8> {
        let others = 0..self.before.len() as u8;
        let before = |a: u8, b: u8| has(self.before[b as usize], a);
        others.into_iter().find(|other| before(*other, value) && before(value, *other))
    }
}

/// How an epoch began.
#[derive(Clone, Hash, Debug)]
struct Started {
    history: Vec<EpochStart>,
    expect: Point,
    mixed: bool,
    lossy: bool,
}

/// Everything that is remembered of a run.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Seen {
    asked: Set,
    acked: Set,
    durable: Set,
    /// The block of each write, at its number minus one.
    blocks: Vec<usize>,
    /// The epoch and seq of each write.
    given: Vec<(Point, u8)>,
    started: [Option<Started>; GATEWAYS],
    /// The registers before a lossy attachment, and from then on.
    eras: Vec<[Register; BLOCKS]>,
    /// Unanswered reads and flushes, with what was established or acknowledged before them.
    open: Vec<(usize, usize, Set)>,
    /// The highest epoch that each node has reported as promised.
    promised: [Epoch; NODES],
    power_lost: bool,
    /// All that the managers have had, by generation.
    configurations: Vec<Members>,
    /// How many of those the first gateway can learn of. A view with a later one also tells it that it is replaced.
    shown_to_first: usize,
    /// C8: what they know to have been durable.
    pub(crate) reached: Point,
    /// Whether a disk was reverted. Only that much is safe then.
    pub(crate) is_set_back: bool,
    pub(crate) rotted: usize,
}

impl Seen {
    pub(crate) fn new(bounds: &Bounds) -> Self {
        let register = Register { established: 1, before: vec![0; bounds.writes().count() + 1] };
        Self {
            asked: 1,
            acked: 0,
            durable: 0,
            blocks: bounds.writes().map(|(_, block)| block).collect(),
            given: Vec::new(),
            started: [None, None],
            eras: vec![std::array::from_fn(|_| register.clone())],
            open: Vec::new(),
            promised: [Epoch::ZERO; NODES],
            power_lost: false,
            configurations: vec![bounds.configurations[0]],
            shown_to_first: usize::MAX,
            reached: Point::default(),
            is_set_back: false,
            rotted: 0,
        }
    }

    /// The newest one.
    pub(crate) fn configuration(&self) -> (Generation, Members) {
        self.configuration_for(GATEWAYS - 1)
    }

    /// The newest one that a gateway can learn of.
    pub(crate) fn configuration_for(&self, gateway: usize) -> (Generation, Members) {
        let last =
            self.configurations.len().min(if gateway == 0 { self.shown_to_first } else { usize::MAX }) - 1;
        (Generation(last as u64), self.configurations[last])
    }

    pub(crate) fn taken_over(&mut self) {
        self.shown_to_first = self.configurations.len();
    }

    pub(crate) fn configured(&mut self, members: Members, bounds: &Bounds) {
        self.configurations.push(members);
        if self.configurations.len() >= bounds.configurations.len() {
            mark::pass("last configuration");
        }
    }

    /// C3: the voter that is left has every acknowledged write, and keeps it without power.
    pub(crate) fn goes_alone(
        &mut self,
        left: usize,
        nodes: &[Part<Node>; NODES],
        bounds: &Bounds,
    ) -> Result<(), String> {
        let mut members = self.configuration().1.map(|role| role.and(Some(ReplicaRole::Learner)));
        members[left] = Some(ReplicaRole::Voter);
        self.configured(members, bounds);
        let kept = if self.eras.len() > 1 { self.durable } else { self.acked };
        let is_lacking = |number: &u8| {
            !self.point_of(*number).is_some_and(|it| contains(&nodes[left].get().store.durable, it))
        };
        match (1..8).filter(|number| has(kept, *number) && !self.is_set_back).find(is_lacking) {
            Some(number) => {
                Err(format!("C3: node {left} goes on alone, but write {number} is not durable there"))
            }
            None => Ok(()),
        }
    }

    fn register(&mut self, gateway: usize, block: usize) -> &mut Register {
        let era = if gateway == 0 { 0 } else { self.eras.len() - 1 };
        &mut self.eras[era][block]
    }

    pub(crate) fn submitted(&mut self, bounds: &Bounds, gateway: usize, index: usize) {
        match bounds.asks[gateway][index] {
            Ask::Write(block) | Ask::Durable(block) => {
                let number = bounds.write_number(gateway, index);
                self.asked |= 1 << number;
                let register = self.register(gateway, block);
                register.began_after(number, register.established);
            }
            Ask::Read(block) => {
                let established = self.register(gateway, block).established;
                self.open.push((gateway, index, established));
            }
            Ask::Flush => self.open.push((gateway, index, self.acked)),
            Ask::Snapshot => {}
        }
    }

    /// Whether a gateway's message contains something new.
    pub(crate) fn is_news(&self, message: &Message) -> bool {
        matches!(message, Message::StartEpoch(_))
            || numbered(message).is_some_and(|it| !self.given.contains(&it))
    }

    /// A gateway has sent a message with something new.
    pub(crate) fn sent(&mut self, message: &Message, lossy: bool) -> Result<(), String> {
        if let Message::StartEpoch(start) = message {
            return self.starts(start, lossy);
        }
        let Some((point, number)) = numbered(message) else { return Ok(()) };
        if let Some((_, other)) = self.given.iter().find(|(given, _)| *given == point) {
            return Err(format!("{point:?} is given to write {number} and to write {other}"));
        }
        self.given.push((point, number));
        self.given.sort_unstable();
        Ok(())
    }

    fn starts(&mut self, start: &StartEpoch, lossy: bool) -> Result<(), String> {
        let place = &mut self.started[start.epoch.0 as usize - 1];
        if let Some(started) = place {
            let same = started.history == start.history && started.expect == start.expect;
            return if same {
                Ok(())
            } else {
                Err(format!("one epoch starts twice: {started:?}, {start:?}"))
            };
        }
        let (history, expect, mixed) = (start.history.clone(), start.expect, start.allow_mixed);
        if self.reached.seq > Seq::ZERO && !is_in(&history, expect, self.reached) {
            return Err(format!("C8: {:?} is on record, but not in {start:?}", self.reached));
        }
        *place = Some(Started { history, expect, mixed, lossy });
        if lossy {
            // Writes that were only accepted may be gone, even if they were read.
            let mut era = self.eras[0].clone();
            era.iter_mut().for_each(|register| register.established &= 1 | self.durable);
            self.eras.push(era);
        }
        Ok(())
    }

    pub(crate) fn promised(&mut self, node: usize, epoch: Epoch) {
        self.promised[node] = self.promised[node].max(epoch);
    }

    pub(crate) fn lost_power(&mut self) {
        self.power_lost = true;
    }

    /// A client's request has ended.
    pub(crate) fn completed(
        &mut self,
        bounds: &Bounds,
        nodes: &[Part<Node>; NODES],
        gateway: usize,
        completion: &Completion,
    ) -> Result<(), String> {
        let Token(index) = completion.token();
        let index = index as usize;
        let before = self.open.iter().position(|open| (open.0, open.1) == (gateway, index));
        let before = before.map(|at| self.open.remove(at).2);
        match (completion, bounds.asks[gateway][index], before) {
            (Completion::Done(_), ask @ (Ask::Write(block) | Ask::Durable(block)), None) => {
                let number = bounds.write_number(gateway, index);
                let durable = matches!(ask, Ask::Durable(_)) || bounds.durability == Durability::WriteThrough;
                self.acked |= 1 << number;
                self.register(gateway, block).established |= 1 << number;
                if durable {
                    self.durable |= 1 << number;
                }
                self.is_on_a_majority(nodes, number, durable)
            }
            (Completion::Done(_), Ask::Flush, Some(covered)) => {
                self.durable |= covered;
                (1..8).filter(|n| has(covered, *n)).try_for_each(|n| self.is_on_a_majority(nodes, n, true))
            }
            (Completion::Read(_, data), Ask::Read(block), Some(before)) => {
                self.read(gateway, block, data[0], before)
            }
            (Completion::Failed(_, Failure::Fenced), ..) => Ok(()),
            (other, ask, _) => Err(format!("{other:?} answers {ask:?}")),
        }
    }

    fn read(&mut self, gateway: usize, block: usize, value: u8, before: Set) -> Result<(), String> {
        let written =
            value == 0 || (has(self.asked, value) && self.blocks.get(value as usize - 1) == Some(&block));
        if !written {
            return Err(format!("a read of block {block} returns {value}, which nobody wrote there"));
        }
        let register = self.register(gateway, block);
        register.began_after(value, before);
        register.established |= 1 << value;
        match register.contradiction(value) {
            Some(other) => {
                Err(format!("R0-R2: no order explains values {value} and {other} of block {block}"))
            }
            None => Ok(()),
        }
    }

    fn point_of(&self, number: u8) -> Option<Point> {
        self.given.iter().find(|(_, other)| *other == number).map(|(point, _)| *point)
    }

    /// W1: checks that a majority of some configuration has a write in its state, or has it durably. Takeovers show
    /// whether that was the right one.
    fn is_on_a_majority(&self, nodes: &[Part<Node>; NODES], number: u8, durable: bool) -> Result<(), String> {
        let point = self.point_of(number).ok_or_else(|| format!("W1: write {number} was never sent"))?;
        let image = |node: &Part<Node>| {
            let store = &node.get().store;
            if durable { contains(&store.durable, point) } else { contains(&store.live, point) }
        };
        if self.is_set_back
            || self.configurations.iter().any(|members| is_majority(*members, |node| image(&nodes[node])))
        {
            return Ok(());
        }
        let how = if durable { "durable" } else { "accepted" };
        Err(format!("W1: write {number}, {point:?}, is acknowledged, but not {how} on a majority"))
    }

    /// Checks the rules that hold in every state.
    pub(crate) fn check(&self, state: &State) -> Result<(), String> {
        if !self.is_set_back {
            self.acknowledged_writes_stay(state)?;
        }
        if state.nodes.iter().filter(|node| node.get().store.live.lost != 0).count() > self.rotted {
            return Err("L2: a loss has spread, although no source was given up".to_owned());
        }
        for (index, node) in state.nodes.iter().enumerate() {
            let node = node.get();
            let promise = node.store.durable.meta.promise.epoch.min(node.replica.meta().promise.epoch);
            if promise < self.promised[index] && !self.is_set_back {
                return Err(format!("node {index} forgot that it promised epoch {}", self.promised[index]));
            }
            self.is_what_its_history_says(&node.store.live).map_err(|e| format!("node {index}: {e}"))?;
        }
        self.equal_states_are_equal(state)?;
        Ok(())
    }

    /// W1, A1, A2: acknowledged writes are accepted by a majority, and in the state of the next epoch that has started.
    fn acknowledged_writes_stay(&self, state: &State) -> Result<(), String> {
        for number in (1..8).filter(|number| has(self.acked, *number)) {
            let point = self.point_of(number).ok_or("an acknowledged write was never sent")?;
            let durable = has(self.durable, number);
            let later = self.started.iter().skip(point.epoch.0 as usize).flatten().next();
            let Some(later) = later else {
                if durable || !self.power_lost {
                    self.is_on_a_majority(&state.nodes, number, durable)?;
                }
                continue;
            };
            if (durable || !later.lossy) && !is_in(&later.history, later.expect, point) {
                return Err(format!(
                    "A1, A2: write {number}, {point:?}, was acknowledged, but is not in {later:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that a replica contains what the writes of its history produce, unless it is mixed.
    fn is_what_its_history_says(&self, image: &Image) -> Result<(), String> {
        let history = &image.meta.history;
        let Some(last) = history.last().filter(|_| image.meta.mixed.is_none()) else { return Ok(()) };
        let started = self.started[last.epoch.0 as usize - 1].as_ref();
        let started = started.filter(|started| started.history == *history);
        let started = started.ok_or_else(|| format!("nobody started {history:?}"))?;
        // Nobody knows what a mixed authority had beyond its common point, but it is the same everywhere.
        let guessed = |start: &EpochStart| {
            self.started[start.epoch.0 as usize - 1].as_ref().is_some_and(|started| started.mixed)
        };
        if started.mixed || history.iter().any(guessed) {
            return Ok(());
        }
        let (mut blocks, mut snapshot) = ([0; BLOCKS], None);
        for (at, start) in history.iter().enumerate() {
            let end = history.get(at + 1).map_or(image.position, |next| next.first.previous());
            for seq in start.first.0..=end.0 {
                let point = Point { epoch: start.epoch, seq: Seq(seq) };
                let given = self.given.iter().find(|(given, _)| *given == point);
                let (_, number) = given.ok_or_else(|| format!("nobody gave {point:?} of {image:?}"))?;
                match *number {
                    SNAPSHOT => snapshot = Some(blocks),
                    number => blocks[self.blocks[number as usize - 1]] = number,
                }
            }
        }
        let is_right = blocks == image.blocks && snapshot == image.snapshot.map(|(_, blocks, _)| blocks);
        if is_right {
            Ok(())
        } else {
            Err(format!("{image:?} should hold {blocks:?}, and the snapshot {snapshot:?}"))
        }
    }

    /// Checks that replicas with the same history and position have the same content.
    fn equal_states_are_equal(&self, state: &State) -> Result<(), String> {
        let images = state.nodes.iter().map(|node| &node.get().store.live);
        let whole: Vec<&Image> = images.filter(|image| image.meta.mixed.is_none()).collect();
        for (at, image) in whole.iter().enumerate() {
            for other in &whole[at + 1..] {
                let same_state = image.meta.history == other.meta.history && image.position == other.position;
                if same_state && image.blocks != other.blocks {
                    return Err(format!("one history, two contents: {image:?}, {other:?}"));
                }
            }
        }
        Ok(())
    }
}

/// The place in the stream that a message gives to a write or to the snapshot.
fn numbered(message: &Message) -> Option<(Point, u8)> {
    match message {
        Message::Write(write) => Some((Point { epoch: write.epoch, seq: write.seq }, write.data[0])),
        Message::Snapshot(snapshot) => Some((Point { epoch: snapshot.epoch, seq: snapshot.seq }, SNAPSHOT)),
        _ => None,
    }
}

/// Whether a write is in a replica's state, which ends at the common point while it is mixed.
fn contains(image: &Image, point: Point) -> bool {
    let history = &image.meta.history;
    let last = history.last().map_or(Epoch::ZERO, |start| start.epoch);
    let end = image.meta.mixed.unwrap_or(Point { epoch: last, seq: image.position });
    is_in(history, end, point)
}

/// Whether a history that ends at `end` has a write.
fn is_in(history: &[EpochStart], end: Point, point: Point) -> bool {
    let Some(at) = history.iter().position(|start| start.epoch == point.epoch) else { return false };
    let next = history.get(at + 1).filter(|next| next.epoch <= end.epoch);
    let last = next.map_or(end.seq, |next| next.first.previous());
    point.epoch <= end.epoch && (history[at].first..=last).contains(&point.seq)
}
