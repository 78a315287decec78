//! 0.3.0 and this version together. Its managers' state has an older format, its gateways do not confirm what they have
//! applied, and its movers know neither the ancestors of a series nor removed keys.

use super::repository::share_with;
use super::{upgrade_a_secure_cluster, work_with_managers_of, work_with_members_of};
use quoin_e2e::roles::Version;

#[test]
fn a_secure_cluster_is_upgraded_under_load_with_the_managers_first() {
    upgrade_a_secure_cluster(Version::V0_3);
}

#[test]
fn gateways_and_storage_nodes_work_with_old_managers() {
    work_with_managers_of(Version::V0_3);
}

#[test]
fn managers_work_with_old_gateways_and_storage_nodes() {
    work_with_members_of(Version::V0_3);
}

#[test]
fn an_old_site_reads_what_this_version_has_backed_up_and_collects_none_of_it() {
    share_with(Version::V0_3);
}
