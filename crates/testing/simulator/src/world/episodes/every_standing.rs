//! H1: goes through all that can have happened to up to three copies on three machines. Whatever the managers then promise
//! about the first one's machine is tried with a real attach. Consecutive seeds cover all cases.

use super::Subject;
use crate::queue::{MILLISECOND, SECOND};
use crate::run::step;
use crate::world::promises::{AFTERMATH_MAX, BEAT, UNNOTICED_MAX};
use crate::world::{Defect, World};

/// What happens to a copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Fate {
    Well,
    Down,
    /// Its node is cut off from the managers.
    Unheard,
    /// Its node is cut off from one gateway or from all.
    Unreached,
    Crashing,
    /// It has missed writes, and is just back.
    Stale,
    /// It has just lost power.
    Shaken,
}

const FATES: [Fate; 7] =
    [Fate::Well, Fate::Down, Fate::Unheard, Fate::Unreached, Fate::Crashing, Fate::Stale, Fate::Shaken];

/// A volume, and what happens to it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Case {
    fates: Vec<Fate>,
    pub(crate) may_go_alone: bool,
    is_attached: bool,
}

impl Case {
    fn all() -> Vec<Self> {
        let mut volumes = Vec::new();
        for first in FATES {
            volumes.push((vec![first], false));
            for second in FATES {
                volumes.extend([false, true].map(|may_go_alone| (vec![first, second], may_go_alone)));
                // The order of the others does not matter.
                let thirds = FATES.into_iter().filter(|third| *third >= second);
                volumes.extend(thirds.map(|third| (vec![first, second, third], false)));
            }
        }
        let both = |(fates, may_go_alone): (Vec<Fate>, bool)| {
            [false, true].map(|is_attached| Self { fates: fates.clone(), may_go_alone, is_attached })
        };
        volumes.into_iter().flat_map(both).collect()
    }

    /// The steps between seeds are long, so that a few seeds are a fair sample.
    pub(crate) fn of(seed: u64) -> Self {
        const STRIDE: usize = 233;
        let mut all = Self::all();
        let count = all.len();
        all.swap_remove(seed as usize % count * STRIDE % count)
    }

    pub(crate) fn copies(&self) -> usize {
        self.fates.len()
    }
}

impl World {
    pub(super) fn try_a_standing(&mut self, subject: &Subject) -> Result<(), String> {
        let case = self.setup.case.clone().ok_or("the episode needs a case")?;
        // Like mounted disks, the clients wait for their gateway. They ask seldom, to keep the run short.
        let timeout = std::mem::replace(&mut self.setup.client_timeout, 60 * SECOND);
        let gap = std::mem::replace(&mut self.setup.request_gap, 100 * MILLISECOND);
        self.follow_advice_to_the_end()?;
        self.meet_fates(subject, &case)?;

        let node = subject.nodes[0];
        let within = |why| format!("with {case:?}, {why}");
        self.test_verdict(self.nodes[node].machine).map_err(within)?;
        let is_granted = self.test_maintenance(node).map_err(within)?;
        let has_spare = case.copies() == 3 || case.may_go_alone;
        if !is_granted && has_spare && case.fates == [Fate::Well].repeat(case.copies()) {
            return Err(within("maintenance is refused".to_owned()));
        }

        self.workload.active = false;
        self.end_defects();
        self.start_lost_nodes();
        self.wake_volumes();
        self.follow_advice_to_the_end()?;
        self.setup.client_timeout = timeout;
        self.setup.request_gap = gap;
        self.read_all(subject)
    }

    /// Returns as soon as the manual says that the managers know of it.
    fn meet_fates(&mut self, subject: &Subject, case: &Case) -> Result<(), String> {
        let fates = Vec::from_iter(subject.nodes.iter().copied().zip(case.fates.iter().copied()));
        let stale = Vec::from_iter(fates.iter().filter(|(_, fate)| *fate == Fate::Stale));
        stale.iter().for_each(|(node, _)| _ = self.stop_node(*node));
        if stale.len() == 1 && (case.copies() == 3 || case.may_go_alone) {
            self.write_all(subject)?;
        }
        if !case.is_attached {
            self.rest_volume(subject.id);
            step(self, 5 * BEAT)?;
        }
        for (node, fate) in fates.iter().copied() {
            let others = match fate {
                Fate::Unheard => Vec::from_iter(self.managers.members.iter().map(|process| process.machine)),
                Fate::Unreached => {
                    let count = self.fault_random.pick(&[1, self.gateways.len()]);
                    Vec::from_iter(self.gateways.iter().take(count).map(|process| process.machine))
                }
                _ => Vec::new(),
            };
            others.into_iter().for_each(|other| self.separate(&[self.nodes[node].machine, other]));
            match fate {
                Fate::Down => _ = self.stop_node(node),
                Fate::Crashing => self.begin_defect(node, Defect::CrashLoop),
                _ => {}
            }
        }
        self.workload.active = true;
        step(self, UNNOTICED_MAX)?;
        for (node, fate) in fates {
            match fate {
                Fate::Stale => self.resume_node(node),
                Fate::Shaken => self.lose_power(self.nodes[node].machine, 10 * MILLISECOND),
                _ => {}
            }
        }
        step(self, AFTERMATH_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_fixed_seeds_cover_every_case() {
        assert_eq!(BTreeSet::from_iter((0..602).map(Case::of)), BTreeSet::from_iter(Case::all()));
    }
}
