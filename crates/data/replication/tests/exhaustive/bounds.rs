//! The bounds within which everything is explored. Each one leaves out what the others cover.
//!
//! Gateways that end and nodes that are down or hang need no faults of their own: the runs in which nothing more is
//! delivered to them are explored anyway.

use crate::state::Ask::{Durable, Flush, Read, Snapshot, Write};
use crate::state::{Bounds, Faults};
use quoin_types::Durability;
use quoin_types::ReplicaRole::{Incoming, Learner, Outgoing, Voter};

const NONE: Faults = Faults {
    breaks: 0,
    crashes: 0,
    powers: 0,
    powers_of_all: 0,
    pulls: 0,
    records: 0,
    reverts: 0,
    rots: 0,
    repairs: 0,
    ticks: 0,
    heartbeats: [0, 0],
};

const ALL: u8 = 0b111;
const FIRST_TWO: u8 = 0b011;
const LAST_TWO: u8 = 0b110;

/// One write, and a takeover by a gateway with another one.
const TAKE_OVER: Bounds = Bounds {
    name: "",
    asks: [&[Write(0)], &[Write(0)]],
    served: true,
    takeover: true,
    reach: [ALL, LAST_TWO],
    durability: Durability::Flush,
    retained_bytes_max: 1 << 20,
    hedged: false,
    lossy_at_once: false,
    configurations: &[[Some(Voter); 3]],
    may_go_alone: false,
    marks: &[],
    faults: NONE,
};

/// Two voters, of which one may go on alone. The second gateway reaches only one.
const PAIR: Bounds = Bounds {
    configurations: &[[Some(Voter), Some(Voter), None]],
    may_go_alone: true,
    marks: &["last configuration"],
    asks: [&[Write(0)], &[]],
    ..TAKE_OVER
};

/// The only copy moves to another node.
const MOVE: Bounds = Bounds {
    configurations: &[
        [Some(Voter), None, None],
        [Some(Voter), Some(Learner), None],
        [Some(Outgoing), Some(Incoming), None],
        [None, Some(Voter), None],
    ],
    marks: &["last configuration"],
    reach: [ALL, ALL],
    ..TAKE_OVER
};

/// One gateway, whose replicas have to pull what they have missed.
const LAGGING: Bounds = Bounds { takeover: false, retained_bytes_max: 0, ..TAKE_OVER };

/// C3, C8.
pub(crate) const PAIRS: [Bounds; 4] = [
    Bounds {
        name: "one of two goes on alone, and a takeover",
        asks: [&[Write(0), Write(1)], &[Write(0)]],
        faults: Faults { breaks: 1, ..NONE },
        ..PAIR
    },
    Bounds {
        name: "one of two loses power",
        lossy_at_once: true,
        faults: Faults { powers: 1, ..NONE },
        ..PAIR
    },
    Bounds {
        name: "one of two is reverted",
        marks: &["last configuration", "attach.all_answers_are_behind"],
        faults: Faults { breaks: 1, records: 1, reverts: 1, ..NONE },
        ..PAIR
    },
    Bounds {
        name: "one of two is reverted, and a takeover reaches both",
        reach: [ALL, ALL],
        faults: Faults { records: 1, reverts: 1, ..NONE },
        ..PAIR
    },
];

/// C1.
pub(crate) const CHANGES: [Bounds; 2] = [
    Bounds { name: "the only copy moves, and a takeover", asks: [&[Write(0), Write(1)], &[]], ..MOVE },
    Bounds {
        name: "three voters become one, and a takeover",
        configurations: &[
            [Some(Voter); 3],
            [Some(Outgoing), Some(Outgoing), Some(Voter)],
            [None, None, Some(Voter)],
        ],
        asks: [&[Write(0)], &[]],
        reach: [ALL, LAST_TWO],
        ..MOVE
    },
];

/// N3 to N5.
pub(crate) const SNAPSHOTS: [Bounds; 2] = [
    Bounds {
        name: "a snapshot while one joins",
        configurations: &[[Some(Voter), None, None], [Some(Voter), Some(Learner), None]],
        asks: [&[Write(0), Snapshot, Write(0)], &[]],
        marks: &["resync.snapshot_rebuilt"],
        faults: Faults { breaks: 1, ticks: 1, ..NONE },
        ..LAGGING
    },
    Bounds {
        name: "a snapshot and a takeover",
        asks: [&[Write(0), Snapshot], &[]],
        marks: &["resync.snapshot_rebuilt"],
        ..TAKE_OVER
    },
];

/// R3, L2 to L4.
pub(crate) const LOSSES: [Bounds; 3] = [
    Bounds {
        name: "a block is repaired among writes and reads",
        asks: [&[Write(1), Write(1), Read(0)], &[]],
        reach: [FIRST_TWO, 0],
        marks: &["repair.extent_stored"],
        faults: Faults { rots: 1, repairs: 1, heartbeats: [1, 0], ..NONE },
        ..LAGGING
    },
    Bounds {
        name: "a block is repaired, and a takeover",
        asks: [&[Write(1)], &[]],
        marks: &["repair.extent_stored"],
        faults: Faults { rots: 1, repairs: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "a block is lost while one catches up",
        asks: [&[Write(0), Write(1)], &[]],
        faults: Faults { rots: 1, breaks: 1, ..NONE },
        ..LAGGING
    },
];

/// These take seconds, even without optimization.
pub(crate) const SMALL: [Bounds; 13] = [
    Bounds { name: "two attach at once", served: false, asks: [&[], &[Write(0)]], ..TAKE_OVER },
    Bounds {
        name: "one attaches and writes, another attaches",
        served: false,
        asks: [&[Write(0)], &[]],
        reach: [FIRST_TWO, LAST_TWO],
        ..TAKE_OVER
    },
    Bounds {
        name: "writes to the same block and to another, and a takeover",
        asks: [&[Write(0), Write(1)], &[Write(0)]],
        ..TAKE_OVER
    },
    Bounds {
        name: "a crash and a takeover",
        asks: [&[Write(0)], &[]],
        faults: Faults { crashes: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "a session breaks, and a takeover",
        asks: [&[Write(0)], &[]],
        faults: Faults { breaks: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "a lease, a restart and a takeover",
        asks: [&[Read(0)], &[Write(0)]],
        reach: [FIRST_TWO, LAST_TWO],
        faults: Faults { crashes: 1, heartbeats: [1, 0], ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "a lease ends",
        asks: [&[Read(0)], &[Write(0)]],
        reach: [FIRST_TWO, LAST_TWO],
        faults: Faults { ticks: 1, heartbeats: [1, 0], ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "reads among writes",
        takeover: false,
        asks: [&[Write(0), Read(0), Write(0)], &[]],
        reach: [FIRST_TWO, 0],
        hedged: true,
        faults: Faults { breaks: 1, heartbeats: [1, 0], ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "resync of one that lags",
        takeover: false,
        retained_bytes_max: 0,
        asks: [&[Write(0), Write(1)], &[]],
        faults: Faults { breaks: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "one loses power, and a takeover",
        asks: [&[Write(0)], &[]],
        reach: [FIRST_TWO, LAST_TWO],
        faults: Faults { powers: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "all lose power",
        lossy_at_once: true,
        asks: [&[Durable(0)], &[]],
        reach: [FIRST_TWO, LAST_TWO],
        faults: Faults { powers_of_all: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds { name: "a takeover that reaches all", reach: [ALL, ALL], ..TAKE_OVER },
    Bounds {
        name: "reads while one catches up",
        takeover: false,
        retained_bytes_max: 0,
        asks: [&[Write(0), Write(0), Read(0)], &[]],
        faults: Faults { breaks: 1, heartbeats: [1, 0], ..NONE },
        ..TAKE_OVER
    },
];

/// Larger bounds, for an optimized build.
pub(crate) const LARGE: [Bounds; 15] = [
    Bounds {
        name: "one attaches and writes, another attaches and reaches all",
        served: false,
        asks: [&[Write(0)], &[]],
        ..TAKE_OVER
    },
    Bounds {
        name: "three writes and a takeover",
        asks: [&[Write(0), Write(1), Write(0)], &[Write(0)]],
        ..TAKE_OVER
    },
    Bounds {
        name: "a crash, and a takeover that writes",
        asks: [&[Write(0), Write(0)], &[Write(0)]],
        faults: Faults { crashes: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "a session breaks, and a takeover that writes",
        faults: Faults { breaks: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "a session breaks between two writes, and a takeover",
        asks: [&[Write(0), Write(1)], &[]],
        faults: Faults { breaks: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "a crash, a broken session and a takeover",
        asks: [&[Write(0)], &[]],
        reach: [FIRST_TWO, LAST_TWO],
        faults: Faults { crashes: 1, breaks: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "resync of one that lags, with crashes",
        takeover: false,
        retained_bytes_max: 0,
        asks: [&[Write(0), Write(1), Write(0)], &[]],
        faults: Faults { breaks: 1, crashes: 1, pulls: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "resync of one that lags, and a takeover",
        retained_bytes_max: 0,
        asks: [&[Write(0), Write(1)], &[]],
        faults: Faults { breaks: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "a lease, and a takeover that writes",
        asks: [&[Write(0), Read(0)], &[Write(0)]],
        reach: [FIRST_TWO, LAST_TWO],
        faults: Faults { ticks: 1, heartbeats: [1, 0], ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "a lease, a restart, and a takeover that reaches others",
        asks: [&[Read(0)], &[Write(0)]],
        faults: Faults { crashes: 1, heartbeats: [1, 0], ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "reads on both sides of a takeover",
        asks: [&[Write(0), Read(0)], &[Read(0)]],
        reach: [FIRST_TWO, LAST_TWO],
        faults: Faults { ticks: 1, heartbeats: [1, 1], ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "reads among writes to all",
        takeover: false,
        asks: [&[Write(0), Read(0), Write(0), Read(0)], &[]],
        faults: Faults { breaks: 1, heartbeats: [1, 0], ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "one of three loses power, and a takeover",
        asks: [&[Write(0)], &[]],
        faults: Faults { powers: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "all lose power after a flush",
        lossy_at_once: true,
        asks: [&[Write(0), Flush], &[]],
        reach: [FIRST_TWO, LAST_TWO],
        faults: Faults { powers_of_all: 1, ..NONE },
        ..TAKE_OVER
    },
    Bounds {
        name: "all lose power in write-through mode",
        lossy_at_once: true,
        durability: Durability::WriteThrough,
        asks: [&[Write(0), Write(1)], &[]],
        reach: [FIRST_TWO, LAST_TWO],
        faults: Faults { powers_of_all: 1, ..NONE },
        ..TAKE_OVER
    },
];
