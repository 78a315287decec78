//! Q6: which disks a drill has tested, and which have made errors meanwhile. Repairs leave all copies equal, so only the
//! managers' records tell.

use crate::{Sight, Trouble, Verdict};
use quoin_api::v1::{self, DiskErrors};
use std::collections::BTreeMap;

#[derive(Default)]
struct Disk {
    /// Its errors since it was formatted, at the first look and at most. Clearing its record changes neither.
    before: Option<DiskErrors>,
    most: DiskErrors,
    /// Whether it keeps failing, and would still get copies.
    is_failing: bool,
    is_tested: bool,
    why_closed: Option<&'static str>,
    has_had_turn: bool,
}

impl Disk {
    fn trouble(&self, name: &str) -> Option<Trouble> {
        let new = self.most.since(self.before?);
        let what = match new.count() {
            0 if self.is_failing => "keeps failing".to_owned(),
            0 => return None,
            _ => format!("has had {new} during the drill"),
        };
        Some(Verdict::Failed.because(format!("the disk of storage node {name} {what}")))
    }
}

/// By the name of the storage node and the id of its disk.
#[derive(Default)]
pub(crate) struct Disks(BTreeMap<(String, Vec<u8>), Disk>);

impl Disks {
    fn of(&mut self, node: &v1::Node) -> &mut Disk {
        self.0.entry((node.name.clone(), node.disk.clone())).or_default()
    }

    fn named(&self) -> impl Iterator<Item = (&String, &Disk)> {
        self.0.iter().map(|((name, _), disk)| (name, disk))
    }

    pub(crate) fn see(&mut self, sight: &Sight) {
        for node in &sight.status.nodes {
            let disk = self.of(node);
            disk.why_closed = sight.why_closed(node);
            let record = node.disk_record.unwrap_or_default();
            disk.most = disk.most.at_least(record.lifetime.unwrap_or_default());
            disk.before.get_or_insert(disk.most);
            disk.is_failing |= record.failing && disk.why_closed.is_none();
        }
    }

    /// The copies were compared between these two looks.
    pub(crate) fn compared(&mut self, before: &Sight, after: &Sight) {
        for copy in before.copies().filter(|copy| after.copies().any(|other| other.id == copy.id)) {
            if let Some(node) = after.status.nodes.iter().find(|node| node.id == copy.node) {
                self.of(node).is_tested = true;
            }
        }
    }

    /// The next storage node that needs a step of its own. None gets a second one.
    pub(crate) fn take_turn(&mut self) -> Option<String> {
        let is_due = |disk: &Disk| !disk.is_tested && !disk.has_had_turn && disk.why_closed.is_none();
        let ((name, _), disk) = self.0.iter_mut().find(|(_, disk)| is_due(disk))?;
        disk.has_had_turn = true;
        Some(name.clone())
    }

    pub(crate) fn troubles(&self) -> impl Iterator<Item = Trouble> {
        self.named().filter_map(|(name, disk)| disk.trouble(name))
    }

    pub(crate) fn have_errors(&self) -> bool {
        self.troubles().next().is_some()
    }

    pub(crate) fn is_one_failing(&self) -> bool {
        self.0.values().any(|disk| disk.is_failing)
    }

    /// Each storage node, with the reason if its disk was not tested.
    pub(crate) fn coverage(&self) -> Vec<(String, Option<&'static str>)> {
        let why = |disk: &Disk| match disk {
            Disk { is_tested: true, .. } => None,
            Disk { why_closed: Some(why), .. } => Some(*why),
            Disk { has_had_turn: true, .. } => Some("no copy could be checked there"),
            _ => Some("the drill ended first"),
        };
        self.named().map(|(name, disk)| (name.clone(), why(disk))).collect()
    }
}
