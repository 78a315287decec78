//! The fuzz targets as plain functions. Cargo-fuzz calls them (`/fuzz`), and so does a normal test (`tests/smoke.rs`)
//! with the corpus and some thousand random inputs.
//!
//! Each takes any bytes, panics if a promise is broken, and uses no disk, clock or network. To get past a checksum, a
//! target computes it from the tables in `docs/internals/disk-format.md` (`layout`) or in
//! `backup-format.md` (`backup::layout`). So the code under test needs no hooks, and the documents are checked against it.

mod backup;
mod disk;
mod edits;
mod encodings;
mod exercise;
mod export;
mod frames;
mod fstab;
mod identity;
mod iscsi_login;
mod iscsi_session;
mod layout;
mod managers;
mod messages;
mod mountinfo;
mod nbd;
mod nbd_client;
mod node_state;
mod raft_messages;
mod scsi;
mod source;
mod template;
mod texts;

/// A fuzz target.
pub type Body = fn(&[u8]);

/// All targets, by the names of the files in `/fuzz/fuzz_targets` and of the directories in `/fuzz/corpus`.
pub const TARGETS: [(&str, Body); 28] = [
    ("superblock", disk::superblock),
    ("checkpoint", disk::checkpoint),
    ("journal", disk::journal),
    ("map", disk::map),
    ("disk_open", disk::disk_open),
    ("wire_frames", frames::wire_frames),
    ("nbd_handshake", nbd::handshake),
    ("nbd_transmission", nbd::transmission),
    ("iscsi_login", iscsi_login::login),
    ("iscsi_session", iscsi_session::session),
    ("scsi_commands", scsi::commands),
    ("backup_forged", backup::forged),
    ("backup_damage", backup::damage),
    ("credentials", identity::credentials),
    ("tls_handshake", identity::handshake),
    ("summary", disk::summary),
    ("node_state", node_state::node_state),
    ("nbd_client", nbd_client::client),
    ("inventories", managers::inventories),
    ("manager_state", managers::state),
    ("manager_command", managers::command),
    ("texts", texts::texts),
    ("encodings", encodings::encodings),
    ("fstab", fstab::fstab),
    ("mountinfo", mountinfo::mountinfo),
    ("raft_messages", raft_messages::messages),
    ("adoption", managers::adoption),
    ("disk_export", export::export),
];

/// Runs one target on one input.
///
/// # Panics
/// If a promise is broken, or there is no such target.
pub fn run(target: &str, input: &[u8]) {
    let (_, body) = TARGETS.iter().find(|(name, _)| *name == target).expect("the name of a target");
    body(input);
}
