//! The backups that are damaged, or that cannot be read back, in words (rule B15).

use super::View;
use crate::remark::Remark;
use quoin_cluster::series::Record;
use quoin_diagnosis::states::count;

impl View<'_> {
    pub(crate) fn damage_problems(&self) -> Vec<Remark> {
        self.records().flat_map(|record| [self.damage(record), self.unread(record)]).flatten().collect()
    }

    /// How many backups of a series are damaged, or 0 if the operator has dismissed them all.
    pub(super) fn damaged_backups(&self, record: &Record) -> usize {
        let all = record.damage.backups();
        if all.is_subset(&record.dismissed.backups) && !self.needs_healing(record) { 0 } else { all.len() }
    }

    /// What keeps the objects of a series from being read, unless the operator has dismissed that.
    pub(super) fn reading_trouble<'a>(&self, record: &'a Record) -> Option<&'a String> {
        Some(&record.read_back.trouble)
            .filter(|trouble| !trouble.is_empty() && **trouble != record.dismissed.trouble)
    }

    /// Whether the newest backup is damaged, and its volume can get another.
    fn needs_healing(&self, record: &Record) -> bool {
        record.damage.has_newest() && record.volume_in(self.state).is_some_and(|volume| volume.is_primary())
    }

    fn damage(&self, record: &Record) -> Option<Remark> {
        let (volume, repository) = (self.volume_of(record), &record.repository);
        let whose = format!("of {volume} in repository {repository}");
        let mut fact = match (self.damaged_backups(record), record.damage.has_newest()) {
            (0, _) => return None,
            (1, true) => format!("the newest backup {whose} is damaged"),
            (1, false) => format!("a backup {whose} is damaged"),
            (all, true) => format!(
                "the newest backup {whose} and {} are damaged",
                count(all - 1, "older one", "older ones")
            ),
            (all, false) => format!("{all} backups {whose} are damaged"),
        };
        if !record.damage.cause.is_empty() {
            fact += &format!(": {}", record.damage.cause);
        }
        let advice = match self.needs_healing(record) {
            _ if record.read_back.is_thorough() && record.read_back.stopped_ms.is_none() => {
                "the movers are reading all its backups, and the next one will not depend on what is damaged"
                    .into()
            }
            _ if !record.damage.unmarked.is_empty() => {
                Remark::suggest("the repository does not note that yet; see ", "quoin backup jobs --all", "")
            }
            true if record.policies(self.state).next().is_some() => {
                "the next backup will not depend on that".into()
            }
            true => Remark::suggest(
                "",
                &format!("quoin backup create {volume} --repository {repository}"),
                " makes a sound one",
            ),
            false => Remark::suggest(
                &format!(
                    "no new backup can heal that; `quoin backup list {volume}` shows the sound ones, and if you cannot bring \
                     the objects back, "
                ),
                &format!("quoin dismiss backups {volume}"),
                " hides this warning",
            ),
        };
        Some(advice.as_advice_for(fact))
    }

    fn unread(&self, record: &Record) -> Option<Remark> {
        let (trouble, volume) = (self.reading_trouble(record)?, self.volume_of(record));
        let fact = format!(
            "the backups of {volume} in repository {} cannot all be read back: {trouble}",
            record.repository
        );
        let after = format!(" tries again, and `quoin dismiss backups {volume}` hides this warning");
        let advice =
            Remark::suggest("a restore may fail too; ", &format!("quoin backup repair {volume}"), &after);
        Some(advice.as_advice_for(fact))
    }
}
