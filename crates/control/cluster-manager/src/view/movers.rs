//! The movers, as the status of the cluster lists them.

use super::View;
use crate::live::{MoverReport, Reach};
use quoin_api::v1;
use quoin_cluster::backups::Lane;
use quoin_types::InstanceId;
use std::collections::BTreeMap;

impl View<'_> {
    pub(crate) fn movers(&self) -> Vec<v1::MoverStatus> {
        let mut jobs = BTreeMap::<InstanceId, u32>::new();
        // Reading takes none of a mover's room.
        let counted = self.state.backups().pending().filter(|job| job.task.lane() != Lane::Reading);
        for attempt in counted.filter_map(|job| job.attempt.as_ref()) {
            *jobs.entry(attempt.instance).or_default() += 1;
        }
        let shown = self.live.movers().iter().filter(|(_, report)| self.live.is_mover_shown(report));
        let mut movers: Vec<_> = shown
            .map(|(instance, report)| self.mover(report, jobs.get(instance).copied().unwrap_or(0)))
            .collect();
        movers.sort_by(|one, other| one.name.cmp(&other.name));
        movers
    }

    fn mover(&self, report: &MoverReport, jobs: u32) -> v1::MoverStatus {
        let repositories = report.repositories.iter().map(|(name, reach)| {
            let (id, trouble) = match reach {
                Reach::Opening => Default::default(),
                Reach::Open(id) => (id.0.to_vec(), String::new()),
                Reach::Failed(why) => (Vec::new(), why.clone()),
            };
            let (read_back, write_trial) =
                (report.read_back.get(name).copied(), report.write_trials.get(name).cloned());
            v1::MoverRepository { name: name.clone(), id, trouble, read_back, write_trial }
        });
        v1::MoverStatus {
            name: report.name.clone(),
            address: report.address.clone(),
            online: self.live.is_mover_online(report),
            silent_ms: self.now().since(report.at).as_millis() as u64,
            jobs,
            jobs_max: report.jobs_max as u32,
            repositories: repositories.collect(),
        }
    }
}
