//! Every request and duty that can destroy data is in the manual with its guard, and a scenario tries that guard. A new one
//! fails these tests until it is entered there, or is declared harmless here.

use crate::lineage::*;
use crate::*;
use quoin_cluster::SnapshotState;
use quoin_cluster_manager::member::Effect;

const MANUAL: &str = include_str!("../../../../../docs/reference/destruction.md");

/// Requests and duties, and a scenario for their guard. Each of those runs as a test of its own.
const SCENARIOS: &[(&str, fn())] = &[
    ("DeleteVolume", deletion::a_silent_gateway_may_still_serve_clients_whoever_leads_and_however_long_it_takes),
    ("DeleteVolume", bin::a_volume_comes_back_whole_until_its_day_has_elapsed_whatever_the_clocks_say),
    ("RetainVolume", bin::what_is_kept_or_needed_outlasts_the_bin),
    ("DeleteSnapshot HoldSnapshot", retention::a_needed_snapshot_is_hidden_frees_its_name_and_goes_with_its_last_need),
    ("DeleteSnapshots", groups::a_group_becomes_ready_as_a_whole_and_is_deleted_as_a_whole),
    ("CancelBackupJob", backup_policies::only_a_person_gives_up_the_backup_of_a_deleted_volume_to_a_replaced_repository),
    ("RollBack", rollback::a_rollback_ends_the_run_keeps_a_mark_and_can_be_undone),
    ("RestoreVolume", restores::a_restore_in_place_is_a_rollback_with_the_same_guards),
    ("ConvertToStandby", standbys::an_existing_volume_grows_and_keeps_what_it_had_in_a_snapshot),
    ("BeginImport", imports::only_the_latest_pass_opens_a_volume_and_no_import_follows_the_final_one),
    ("ForgetSource", a_source_is_only_forgotten_by_its_id),
    ("SalvageVolume", losses::a_salvage_takes_the_best_copy_marks_the_volume_and_gets_it_new_copies),
    ("PromoteStandbys", standbys::a_planned_move_needs_the_final_backup),
    ("SetReplicas RemoveNode repair steps needless", losses::the_last_copy_outlives_whatever_is_tried_and_is_salvaged),
    ("RemoveMachine", enrollment::a_machine_admits_and_removes_only_its_own_roles),
    ("RegisterNode", refill::the_disk_with_a_volumes_only_copy_is_not_given_up),
    ("SetPolicy", policies::a_stricter_rule_deletes_two_for_each_new_snapshot),
    ("DeleteBackup", series::a_deletion_frees_space_at_once_unless_the_collection_is_blocked),
    ("DeleteSeries", series::the_series_of_a_deleted_volume_goes_except_for_what_is_pinned_and_is_then_forgotten),
    ("UnpinBackup", restores::a_restored_volume_has_the_backups_settings_and_keeps_its_pin_until_it_is_full),
    ("RepairSeries", series::a_head_that_is_lost_or_damaged_stops_all_jobs_until_it_is_repaired),
    ("SetContent", publications::nothing_that_clients_may_have_used_is_formatted),
    ("adoption", adoption::only_the_operator_gives_up_a_copy_that_may_be_the_newer_one),
    ("bin", bin::it_counts_as_free_and_makes_room_with_what_lived_briefly),
    ("temporary", drills::a_drills_volume_is_not_filled_has_none_of_the_backups_labels_and_goes_with_its_pin_when_it_is_left),
    ("policies backups", clocks::clocks_that_jump_by_years_cost_no_snapshot_and_no_backup),
    ("upkeep", expiry::a_jump_of_all_clocks_neither_hastens_the_expiry_nor_holds_it_up),
    ("rounds", standbys::a_standby_follows_with_one_snapshot_and_one_pin_and_compares_indexes),
];

/// They change the state, but give up no data. `every_request` checks that for the volumes and snapshots that it has.
const HARMLESS_REQUESTS: &str = "CreateVolume UndeleteVolume ResizeVolume ModifyVolume LimitVolume RewrapVolume RenameVolume \
    CloneVolume FlattenVolume VerifyVolume PublishVolume Fence HandOver ClearReservations MoveReplica SpreadReplicas \
    AbortChange CreateSnapshot CreateSnapshotGroup DetachVolume ForgetGateway SetNodeMode LabelNode ClearDiskErrors \
    AnnounceMaintenance AdmitRole FetchAuthorities DrainMachine AddManager ReplaceManager RemoveManager TransferLeader \
    SetQuota SetOvercommit RenameCluster DeletePolicy CreateBackup PlanRestore RecordDrill CreateStandby DemoteVolume \
    WithdrawDemotion UndoDemotion DismissNotices CreateToken DeleteToken RevokeIdentity RequireIdentities RotateAuthority \
    RunPolicy Dismiss FinishImport \
    ReportReplicas Attach Detach SetReservations AnnounceLogin Join";
const HARMLESS_DUTIES: &str = "health read_back ended turns damage disk_errors groups reached comparisons gateway_events stranded \
    awaited_notices nearby hosts disk_format links troubles setbacks abandoned abandoned_clones unclaimed_pins fault_events";

macro_rules! effects {
    (Cluster $cluster:tt Agent $agent:tt Identity $identity:tt Internal $internal:tt) => {
        [effects!($cluster), effects!($agent), effects!($identity)].concat()
    };
    ({ $($method:ident $name:ident($request:ty) -> $reply:ty = $handler:path, $audience:ident, $effect:ident;)* }) => {
        vec![$((stringify!($name), Effect::$effect)),*]
    };
}

/// The requests and duties in the manual's tables.
fn destructive() -> BTreeSet<&'static str> {
    let rows = MANUAL.lines().filter_map(|line| line.strip_suffix(" |"));
    let names =
        rows.filter_map(|row| row.rsplit('|').nth(1)).flat_map(|cell| cell.split('`').skip(1).step_by(2));
    names.collect()
}

pub(crate) fn is_harmless(method: &str) -> bool {
    !destructive().contains(method)
}

/// The ids of the volumes and snapshots that are not deleted.
pub(crate) fn holdings(fleet: &Fleet) -> BTreeSet<(u64, Option<u64>)> {
    let mut all = BTreeSet::new();
    for volume in fleet.state().volumes().values().filter(|one| !one.deleting && one.retained.is_none()) {
        let snapshots =
            volume.snapshots.iter().filter(|one| !one.hidden && one.state == SnapshotState::Ready);
        all.extend(snapshots.map(|one| Some(one.id.0)).chain([None]).map(|id| (volume.id.0, id)));
    }
    all
}

#[test]
fn every_request_and_duty_is_harmless_or_has_a_guard_that_is_tried() {
    let requests = quoin_cluster_manager::requests!(effects).into_iter();
    let changing = requests.filter(|(_, effect)| !matches!(effect, Effect::Reads | Effect::Reports));
    let mut all: Vec<&str> =
        changing.map(|(name, _)| name).chain(quoin_cluster_manager::DUTIES.iter().copied()).collect();
    let harmless = HARMLESS_REQUESTS.split(' ').chain(HARMLESS_DUTIES.split(' '));
    let mut entered: Vec<&str> = harmless.chain(destructive()).collect();
    all.sort_unstable();
    entered.sort_unstable();
    assert_eq!(all, entered);
    assert_eq!(destructive(), SCENARIOS.iter().flat_map(|(names, _)| names.split(' ')).collect());
}

#[test]
fn a_source_is_only_forgotten_by_its_id() {
    let mut fleet = with_monday(SMALL);
    clone(&mut fleet, "test", "db@monday").unwrap();
    let (volume, source) = (reference(&fleet, "test"), named(&fleet, "test").source);
    drop(fleet.call(v1::ForgetSourceRequest { volume: volume.clone(), snapshot: 0 }));
    assert_eq!(named(&fleet, "test").source, source);
    fleet.call(v1::ForgetSourceRequest { volume, snapshot: source.unwrap().snapshot.0 }).unwrap();
    assert_eq!(named(&fleet, "test").source, None);
}
