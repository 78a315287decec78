//! The control plane as a pure state machine: who exists, where copies live, who may write.
//!
//! [`State`] is everything that the cluster managers store permanently. Only [`apply`] changes it, one [`Command`] at a
//! time, so the same commands in the same order give the same state on every member. This crate has no clock, random
//! source or socket: fresh ids, the time, free space and who was heard from arrive in the commands. Heartbeats are not
//! stored here, but what a leader concludes from them is: a node is unreachable.

mod access;
pub mod ancestors;
pub mod backups;
mod bin;
pub mod claims;
pub mod codec;
pub mod commands;
mod crowding;
mod disk_record;
mod encryption;
pub mod events;
mod format;
mod group;
pub mod health;
mod hosts;
mod index;
mod invariants;
pub mod labels;
mod lineage;
pub mod machine;
pub mod majority;
pub mod managers;
mod naming;
pub mod node;
mod outline;
pub mod planner;
pub mod policy;
mod pools;
pub mod read_back;
pub mod rebuild;
mod recovery;
mod refill;
pub mod refusal;
pub mod requests;
pub mod reservations;
pub mod restores;
pub mod rules;
pub mod security;
pub mod segment;
pub mod series;
mod settings;
mod snapshot_names;
pub mod space;
mod standby_groups;
pub mod standbys;
pub mod state;
pub mod volume;
mod witness;

pub use access::{Access, Content, Publication, PublicationStage};
pub use bin::{Bin, Keeping};
pub use commands::{
    Candidate, Command, Outcome, Previous, Proposal, RequestId, SegmentAt, SegmentChange, apply,
    apply_proposal,
};
pub use disk_record::DiskRecord;
pub use encryption::Rekeying;
pub(crate) use format::Feature;
pub use format::Format;
pub use group::{Group, GroupStage};
pub use health::{Absence, Cause, ClusterTime, Health, HealthChange};
pub use hosts::{Host, HostRecord, Process};
pub use labels::{Labels, Placement};
pub use lineage::{Retained, Rollback, Source};
pub use managers::Manager;
pub use naming::Naming;
pub use node::{Mode, Node};
pub use outline::Outline;
pub use recovery::Adoption;
pub use refusal::{Refusal, RefusalKind};
pub use reservations::Reservations;
pub use segment::{Change, ChangeStage, Reason, Replica, ReplicaState, Segment};
pub use settings::{HasSettings, VolumeSettings};
pub use snapshot_names::is_leftover;
pub use state::State;
pub use volume::{Attachment, Run, Salvaged, Snapshot, SnapshotState, Volume, VolumeStage};
