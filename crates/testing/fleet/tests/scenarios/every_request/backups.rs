//! The requests about policies, backups, restores and standbys.

use super::*;
use crate::backup_policies::to_main;
use crate::movers::backing_up;
use crate::restores::{backup, in_place, to_new};
use quoin_cluster::backups::JobStage;

pub(super) fn try_all(t: &mut Trial) {
    t.ok(request!(FindRepositoryRequest));
    finish(t, backing_up("db@monday", ""));
    let job = t.ok(backing_up("db", "unwanted")).job.unwrap().id;
    t.ok(request!(CancelBackupJobRequest, id: job));
    t.ok(request!(ListBackupJobsRequest));
    policies(t);
    restores(t);
    standbys(t);
    finish(t, request!(RepairSeriesRequest, series: series(t)));
    finish(t, request!(UnpinBackupRequest, backup: backup(&t.site, "monday"), pin: [9; 32]));
    finish(t, t.site.deleting("monday"));
    t.ok(request!(DeleteVolumeRequest, name: "db"));
    finish(t, request!(DeleteSeriesRequest, series: series(t)));
}

#[track_caller]
fn finish(t: &mut Trial, request: impl Method<Reply = v1::BackupJobStatus> + Clone) {
    let job = t.ok(request).job.unwrap().id;
    t.until(|site| site.fleet.state().backups().pending().all(|other| other.id != job));
    let ended = t.site.fleet.state().backups().job(job).cloned();
    assert!(ended.as_ref().is_none_or(|job| job.stage == JobStage::Done), "{ended:?}");
}

fn series(t: &Trial) -> v1::SeriesRef {
    let series = t.site.series;
    request!(SeriesRef, repository: "main", cluster_id: series.cluster.0, volume_id: series.volume.0, volume: "db")
}

fn policies(t: &mut Trial) {
    let policy = v1::Policy { drill_every_seconds: Some(86_400), prefix: None, ..to_main(2) };
    t.ok(request!(SetPolicyRequest, policy: policy.clone()));
    t.ok(request!(ListPoliciesRequest));
    let run = t.ok(request!(RunPolicyRequest, name: &policy.name));
    t.ok(request!(GetPolicyRunRequest, name: &policy.name, run: run));
    t.ok(request!(ReportAlertsRequest, machine: "host-1"));
    t.ok(request!(ReportClaimsRequest));
    t.ok(request!(DismissRequest, what: v1::dismiss_request::What::BackupsOf("db".to_owned())));
    t.ok(request!(ListDueDrillsRequest, policy: &policy.name));
    t.ok(request!(RecordDrillRequest, series: series(t), backup: "monday"));
    t.ok(request!(DeletePolicyRequest, name: policy.name));
}

fn restores(t: &mut Trial) {
    let is_filled = |site: &Site| named(&site.fleet, "restored").restores.is_empty();
    t.ok(request!(PlanRestoreRequest, restore: to_new(&t.site, "restored")));
    assert_eq!(t.ok(to_new(&t.site, "restored")).state(), v1::VolumeState::Ready);
    t.until(is_filled);
    t.ok(in_place(&t.site, "restored"));
    t.until(is_filled);
}

fn standbys(t: &mut Trial) {
    t.ok(request!(CreateStandbyRequest, restore: to_new(&t.site, "copy")));
    t.ok(small("converted"));
    t.ok(request!(ConvertToStandbyRequest, volume: "converted", backup: backup(&t.site, "monday")));
    for name in ["copy", "converted"] {
        t.until(|site| {
            named(&site.fleet, name).standby.is_some_and(|it| it.is_exact && it.reached.is_some())
        });
    }
    t.ok(request!(ListStandbysRequest));
    t.ok(request!(DeleteVolumeRequest, name: "converted"));
    let id = Some(quoin_mover::head_of(t.site.listed()["monday"]));
    let monday = backup(&t.site, "monday").map(|backup| v1::BackupRef { id, ..backup });
    let choice = request!(PromotionChoice, volume: "copy", backup: monday);
    t.ok(request!(PromoteStandbysRequest, choices: [choice], force: true));
    finish(t, request!(DemoteVolumeRequest, volume: "copy"));
    finish(t, request!(WithdrawDemotionRequest, volume: "copy"));
    finish(t, request!(DemoteVolumeRequest, volume: "db"));
    t.ok(request!(UndoDemotionRequest, volume: "db"));
    t.ok(request!(DismissNoticesRequest, volume: "db", notices: 7_u64));
}
