//! Divides the end-to-end tests between the ordinary run and the groups, so that each is in exactly one of them.

use super::groups::Group;
use std::path::Path;

const DIRECTORY: &str = "tests/e2e";

/// The tests of the ordinary run: one for each feature.
const ORDINARY: &[&str] = &[
    // Volumes and their clients.
    "clients::a_new_cluster_prints_its_uri_and_three_commands_that_work",
    "clients::every_request_does_what_the_protocol_says",
    "command_line::volumes_are_created_listed_shown_grown_and_deleted",
    "bin::a_volume_that_a_script_has_deleted_comes_back_with_its_data_and_snapshots",
    "attach::a_mounted_volume_survives_the_loss_of_its_gateway_and_mistakes_are_explained",
    "iscsi::data::qemu_and_libiscsi_use_the_thin_disk_of_a_dev_cluster",
    "thin::discarding_empty_space_costs_nothing_and_frees_written_space",
    "io_limits::nbd_and_iscsi_share_one_limit_which_can_be_removed_while_they_wait",
    "shared_volumes::clients_of_two_gateways_see_one_encrypted_disk_and_a_fence_stops_only_one_of_them",
    "placement::a_volume_moves_to_another_pool_under_load_with_its_snapshot",
    "import::a_file_is_copied_while_in_use_and_only_the_final_pass_admits_clients_and_ends_all_imports",
    "disk_export::volumes_snapshots_and_encrypted_clones_come_out_of_killed_disks_which_stay_unchanged",
    // Failures.
    "crashes::kill_9_of_any_storage_node_causes_no_error_and_nobody_waits_for_its_return",
    "crashes::kill_9_of_the_leading_manager_causes_no_error_and_another_leads",
    "crashes::kill_9_of_everything_at_once_loses_nothing_acknowledged",
    "fencing::a_second_gateway_is_refused_while_the_first_has_clients_and_fences_it_when_it_is_gone",
    "copies::one_of_two_copies_continues_alone_if_allowed_and_gets_another_one",
    "repair::the_data_outlives_all_the_copies_that_it_was_written_to",
    "rot::rot_is_found_and_repaired_under_clients_that_notice_nothing",
    "full_disk::a_full_filesystem_stops_no_reads_or_overwrites_and_free_space_is_used_again",
    "salvage::copies_that_return_after_a_salvage_take_its_history_although_theirs_is_longer",
    "rebuild::all_managers_are_lost_while_clients_write_and_one_copy_is_behind",
    "recoveries::what_the_recovered_manager_has_missed_is_adopted_from_the_disks",
    // Snapshots and backups.
    "snapshot_reads::another_gateway_serves_a_snapshot_while_its_volume_is_written_and_nodes_die",
    "sources::a_clone_stays_intact_when_its_source_is_deleted_and_all_copies_move",
    "lineage::a_rollback_asks_first_and_says_how_to_undo_it_and_a_deleted_source_says_who_needs_it",
    "groups::a_gateway_that_hangs_does_not_stop_the_clients_of_another",
    "policies::pruning_spares_the_volumes_that_have_left_the_policy_or_are_retained",
    "backups::s3::increments_upload_what_has_changed_and_a_collection_keeps_what_is_listed_or_pinned",
    "backups::drill::the_tutorial_backs_up_drills_and_restores",
    "backups::read_back::a_flipped_bit_is_named_and_healed_and_what_stays_damaged_can_be_dismissed",
    "backups::standby::a_planned_move_loses_no_write",
    // Security.
    "identity::joining::a_person_logs_in_once_and_may_do_what_the_role_allows",
    "encryption::no_disk_or_shared_memory_has_what_clients_wrote_and_no_log_has_a_key",
    "tls::clients_with_certificates_are_served_and_no_others",
    "nbd_access::a_client_gets_only_what_its_rule_allows_and_only_while_it_does",
    // Running a cluster.
    "lifecycle::a_reboot_keeps_what_was_written_to_a_mounted_volume",
    "healthy::waiting_for_healthy_allows_removing_one_machine_and_stopping_the_others_in_turn",
    "drain::a_node_is_drained_under_load_and_gets_another_disk",
    "drill::a_power_cut_names_the_disk_that_has_lost_flushed_writes",
    "why_slow::a_limit_and_a_slow_disk_are_named",
    "console::screens::markup_stays_text_links_outlast_updates_and_a_login_can_be_ended",
    "released::v0_5::every_fact_about_a_killed_cluster_holds",
    // Platforms.
    "csi_controller::volumes_are_created_changed_and_deleted_and_wrong_requests_leave_nothing_behind",
    "backups::kubernetes::the_claims_of_a_namespace_come_back_in_a_new_cluster_and_behave_like_provisioned_ones",
    "proxmox::a_controller_manages_disks_snapshots_and_templates",
    "api::the_example_client_passes_over_an_absent_manager_and_explains_a_refusal",
];

/// How the names of the tests begin that follow the manual without a guest. They also run with the last release's.
const MANUAL: &[&str] = &[
    "manual::",
    "reference::",
    "api::",
    "backups::drill::the_tutorial",
    "encryption::the_examples_of_the_manual",
    "packages::a_cluster_runs_from_the_tarball",
];

/// The tests of the ordinary run, as a filter of nextest.
pub(super) fn of_ordinary_run() -> String {
    format!("package(quoin-e2e) and {}", ordinary())
}

/// The same for those that follow the manual.
pub(super) fn of_manual() -> String {
    format!("package(quoin-e2e) and {}", beginning_with(MANUAL))
}

/// The same for a group, if it has any.
pub(super) fn of_group(group: Group) -> Option<String> {
    let own = group.prefixes();
    let is_taken_from_it =
        |longer: &&str| !own.contains(longer) && own.iter().any(|own| longer.starts_with(own));
    let others = Vec::from_iter(prefixes().map(|(_, prefix)| prefix).filter(is_taken_from_it));
    let others = if others.is_empty() { "none()".to_owned() } else { beginning_with(&others) };
    (!own.is_empty()).then(|| {
        format!("package(quoin-e2e) and {} and not {others} and not {}", beginning_with(own), ordinary())
    })
}

/// Whether a file has tests of this group, or is in the module above them.
pub(super) fn is_file_of(group: Group, file: &Path) -> bool {
    let Some(module) = module_of(file) else { return false };
    let around = prefixes().filter(|(_, prefix)| module.starts_with(prefix));
    around.max_by_key(|(_, prefix)| prefix.len()).is_some_and(|(owner, _)| owner == group)
        || group.prefixes().iter().any(|prefix| prefix.starts_with(&module))
}

/// The beginning of the names in a file. A script counts as part of its directory's module.
fn module_of(file: &Path) -> Option<String> {
    let file = file.strip_prefix(DIRECTORY).ok()?;
    let is_module = file.extension().is_some_and(|extension| extension == "rs") && !file.ends_with("mod.rs");
    let path = if is_module { file.with_extension("") } else { file.parent()?.to_owned() };
    Some(format!("{}::", path.to_str()?.replace('/', "::")))
}

fn prefixes() -> impl Iterator<Item = (Group, &'static str)> {
    Group::all().flat_map(|group| group.prefixes().iter().map(move |prefix| (group, *prefix)))
}

fn beginning_with(prefixes: &[&str]) -> String {
    format!("test(/^({})/)", prefixes.join("|"))
}

fn ordinary() -> String {
    format!("test(/^({})$/)", ORDINARY.join("|"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace;

    /// After a rename, a test would move to another run unnoticed.
    #[test]
    fn the_named_tests_and_modules_exist() {
        let prefixes = prefixes().map(|(_, prefix)| prefix).chain(MANUAL.iter().copied());
        let prefixes = prefixes.map(str::to_owned).filter(|prefix| !prefix.is_empty());
        for name in ORDINARY.iter().map(|test| format!("{test}()")).chain(prefixes) {
            let (module, function) = name.rsplit_once("::").unwrap();
            let path = workspace::root().join(DIRECTORY).join(module.replace("::", "/"));
            let file = if path.is_dir() { path.join("mod.rs") } else { path.with_extension("rs") };
            let text = workspace::read(&file).unwrap();
            assert!(function.is_empty() || text.contains(&format!("fn {function}")), "{name}");
        }
    }

    #[test]
    fn a_group_leaves_out_the_ordinary_tests_and_those_with_a_longer_prefix() {
        let filter = |group| of_group(group).map(|filter| filter.replace(&ordinary(), "ORDINARY"));
        assert_eq!(
            filter(Group::ReleaseFiles).unwrap(),
            "package(quoin-e2e) and test(/^(release::)/) and not test(/^(release::large_pages::|release::mixed::)/) \
             and not ORDINARY"
        );
        assert!(filter(Group::LifecycleMounts).unwrap().ends_with("and not none() and not ORDINARY"));
        assert_eq!(filter(Group::Canaries), None);
        let rest = filter(Group::EndToEnd).unwrap();
        let (_, left_out) = rest.split_once("and not").unwrap();
        assert!(prefixes().all(|(_, prefix)| left_out.contains(prefix)), "{rest}");
    }

    #[test]
    fn a_file_belongs_to_the_groups_whose_tests_it_has_or_helps() {
        for (file, expected) in [
            ("tests/e2e/rot.rs", &[Group::EndToEnd][..]),
            ("tests/e2e/main.rs", &[Group::EndToEnd]),
            ("tests/e2e/released/mod.rs", &[Group::EndToEnd]),
            ("tests/e2e/console/shared.rs", &[Group::EndToEnd, Group::Browser]),
            ("tests/e2e/shares/guest.sh", &[Group::Shares]),
            ("tests/e2e/machines/disks.rs", &[Group::Install]),
            ("tests/e2e/machines/mod.rs", &[Group::Install, Group::Machines]),
            ("tests/src/shares.rs", &[]),
        ] {
            let groups = Vec::from_iter(Group::all().filter(|group| is_file_of(*group, Path::new(file))));
            assert_eq!(groups, expected, "{file}");
        }
    }
}
