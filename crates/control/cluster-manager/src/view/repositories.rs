//! Whether backups can be made in each repository, and how long it takes to read them all back (rule B15).

use super::View;
use crate::live::{MoverReport, Reach};
use crate::remark::Remark;
use quoin_api::v1;
use quoin_cluster::backups::RepositoryId;
use quoin_types::VolumeId;
use quoin_types::units::duration::human;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// By how much the reading may be behind, beyond what its schedule explains.
const GRACE_MS: u64 = 3600 * 1000;

/// For how long reading everything takes at the rate.
fn reading_ms(status: &v1::RepositoryStatus) -> u64 {
    status.terms.map_or(0, |terms| (status.bytes / terms.bytes_per_second).saturating_mul(1000))
}

/// Whether an object has not been read for longer than the schedule allows. That counts from the beginning of its series'
/// last pass, so the time of the next pass comes on top.
pub(super) fn is_reading_late(status: &v1::RepositoryStatus) -> bool {
    status.period_ms > 0 && status.unread_ms > status.period_ms.saturating_add(reading_ms(status) + GRACE_MS)
}

impl View<'_> {
    /// The repositories that movers offer to read back, each with its name and terms. If the movers disagree, the shortest
    /// period and the lowest rate count.
    pub(crate) fn read_back_offers(&self) -> BTreeMap<RepositoryId, (&str, v1::ReadBackTerms)> {
        let mut offers = BTreeMap::new();
        for (_, mover) in self.live.online_movers() {
            for (name, own) in &mover.read_back {
                let Some(Reach::Open(id)) = mover.repositories.get(name) else { continue };
                let (_, terms) = offers.entry(*id).or_insert((name.as_str(), *own));
                terms.every_ms =
                    [terms.every_ms, own.every_ms].into_iter().filter(|ms| *ms > 0).min().unwrap_or(0);
                terms.bytes_per_second = terms.bytes_per_second.min(own.bytes_per_second);
            }
        }
        offers
    }

    /// The movers that have a repository open, each with its last test object there, if none of those could be written.
    pub(crate) fn failed_writes(
        &self,
        repository: RepositoryId,
    ) -> Option<Vec<(&MoverReport, &v1::WriteTrial)>> {
        let movers =
            self.live.online_movers().map(|(_, mover)| mover).filter(|mover| mover.has_open(repository));
        let failed: Option<Vec<_>> =
            movers.map(|mover| Some((mover, mover.failed_write(repository)?))).collect();
        failed.filter(|all| !all.is_empty())
    }

    /// Those in which this cluster has backups, or that a policy names.
    pub(crate) fn repositories(&self) -> Vec<v1::RepositoryStatus> {
        let (offers, elapsed_ms) = (self.read_back_offers(), self.live.elapsed_ms(self.state));
        let named = self.state.policies().values().filter_map(|policy| policy.repository.as_deref());
        let mut all: BTreeMap<&str, v1::RepositoryStatus> =
            named.map(|name| (name, Default::default())).collect();
        for record in self.records().filter(|record| record.has_backups()) {
            let (status, reading) = (all.entry(&record.repository).or_default(), &record.read_back);
            status.series += 1;
            status.bytes = status.bytes.saturating_add(reading.bytes);
            status.unmeasured += u64::from(reading.bytes == 0);
            status.damaged_series += u64::from(self.damaged_backups(record) > 0);
            status.terms = status.terms.or(offers.get(&record.repository_id).map(|(_, terms)| *terms));
            // A series that cannot be read is reported by itself.
            if reading.trouble.is_empty() {
                status.unread_ms =
                    status.unread_ms.max(elapsed_ms.unwrap_or(0).saturating_sub(reading.since_ms));
            }
        }
        let complete = |(name, mut status): (&str, v1::RepositoryStatus)| {
            let offered = offers.values().find(|(own, _)| *own == name).map(|(_, terms)| *terms);
            // Nothing is read until all managers are upgraded.
            status.terms = status.terms.or(offered).filter(|_| elapsed_ms.is_some());
            let every_ms = status.terms.map_or(0, |terms| terms.every_ms);
            let period_ms = if every_ms == 0 { 0 } else { every_ms.max(reading_ms(&status)) };
            v1::RepositoryStatus { name: name.to_owned(), period_ms, ..status }
        };
        all.into_iter().map(complete).collect()
    }

    /// The repositories that are wanted, but that no mover has open, or may write to.
    pub(super) fn repositories_without_writer(&self) -> BTreeSet<&str> {
        let named = self.state.policies().values().filter_map(|policy| policy.repository.as_deref());
        let is_stuck =
            |name: &&str| self.repository(name).map_or(true, |(id, _)| self.failed_writes(id).is_some());
        named.filter(|name| !self.is_opening(name)).filter(is_stuck).collect()
    }

    /// Why backups cannot be made, restored or read back. A mover that cannot open a repository is reported by itself.
    pub(crate) fn repository_problems(&self) -> Vec<Remark> {
        let problem = |status: &v1::RepositoryStatus| {
            let name = &status.name;
            let policy =
                self.state.policies().values().find(|policy| policy.repository.as_ref() == Some(name));
            if self.is_opening(name) {
                return None;
            }
            if !self.live.online_movers().any(|(_, mover)| mover.repositories.contains_key(name)) {
                return self.without_mover(name, policy.map(|policy| policy.name.as_str()));
            }
            let failed = self.failed_writes(self.repository(name).ok()?.0).filter(|_| policy.is_some());
            if let Some([(mover, trial), ..]) = failed.as_deref() {
                let fact = format!(
                    "no backup can be made: mover {} cannot write to repository {name}: {}",
                    mover.name, trial.trouble
                );
                let advice = Remark::suggest(
                    "give it that permission, or repeat ",
                    "quoin backup setup",
                    " on its machine",
                );
                return Some(if trial.is_denied { advice.as_advice_for(fact) } else { fact.into() });
            }
            is_reading_late(status).then(|| {
                let time = human(Duration::from_secs(status.unread_ms / 1000));
                let text =
                    format!("some backups in repository {name} have not been read back for {time}; see ");
                Remark::suggest(&text, "quoin backup jobs", "")
            })
        };
        self.repositories().iter().filter_map(problem).collect()
    }

    fn without_mover(&self, repository: &str, policy: Option<&str>) -> Option<Remark> {
        let start = Remark::suggest("start a mover, or set one up with ", "quoin backup setup", "");
        let fact = format!("no mover has repository {repository}");
        if let Some(policy) = policy {
            return Some(start.as_advice_for(format!(
                "{fact}, so policy {policy} makes no backups, and none can be restored"
            )));
        }
        // Its movers may know it by another name now.
        let records =
            self.state.backups().records_from(VolumeId(0)).filter(|record| record.repository == repository);
        let mut ids = records.map(|record| record.repository_id);
        let is_open = ids.any(|id| self.live.online_movers().any(|(_, mover)| mover.has_open(id)));
        let advice = start.then(Remark::suggest(
            "; if you have given that repository up, run ",
            "quoin dismiss backups",
            "",
        ));
        (!is_open)
            .then(|| advice.as_advice_for(format!("{fact}, so its backups cannot be restored or read back")))
    }
}
