//! What users do with a volume. Each operation finds its load running, and leaves it running.

mod backups;
mod snapshots;
mod volumes;

use crate::Outcome;
use crate::volume::Volume;
use quoin_types::random::Random;

pub(crate) type Operation = (&'static str, fn(&mut Volume<'_>, &mut Random) -> Outcome);

pub(crate) const ALL: [Operation; 16] = [
    ("snapshots", snapshots::take_several),
    ("group of snapshots", snapshots::take_group),
    ("clone", snapshots::clone),
    ("flatten", snapshots::flatten),
    ("encrypt and rewrap", snapshots::encrypt),
    ("rollback", snapshots::roll_back),
    ("snapshot policy", snapshots::schedule),
    ("grow", volumes::grow),
    ("move a copy", volumes::move_copy),
    ("move between pools", volumes::move_between_pools),
    ("change gateways", volumes::change_gateways),
    ("iSCSI", volumes::use_iscsi),
    ("restore", backups::restore),
    ("restore in place", backups::restore_in_place),
    ("backup policy", backups::schedule),
    ("standby", backups::move_to_standby),
];
