//! Cluster managers that lose their directories or get old ones back, and are taken in again as new members.

use super::manager::Managers;
use super::{Process, World};
use crate::faults::Kind;
use crate::queue::Nanos;
use quoin_cluster_manager::member::Member;
use quoin_disk::MemDir;

impl Managers {
    /// Whether no manager is lost or waiting to be taken in again. Only then may the next one be lost.
    pub(crate) fn are_complete(&self) -> bool {
        self.lost.is_none()
    }

    /// Whether the leader knows every manager by its present member id, and the lost id is gone.
    fn are_all_admitted(&self) -> bool {
        let ids = self.members.iter().filter_map(|process| process.member.as_ref()?.member_id());
        let ids: std::collections::BTreeSet<u64> = ids.collect();
        let leader = self
            .members
            .iter()
            .filter_map(|process| process.member.as_ref())
            .find(|member| member.has_confirmed_members());
        let is_known = |leader: &Member| leader.state().managers().keys().eq(&ids);
        let is_new = self.lost.is_none_or(|lost| !ids.contains(&lost));
        is_new && ids.len() == self.members.len() && leader.is_some_and(is_known)
    }
}

impl World {
    /// A manager loses its directory. After a while it comes back with the same number and an empty directory, without
    /// any command. Only one manager at a time may be lost: two of three would take committed entries with them.
    pub(crate) fn lose_manager(&mut self, index: usize, away: Nanos) {
        if self.managers.are_complete() {
            self.begin_with(index, MemDir::new(), away);
            self.trace.line(self.now, || format!("manager {index} is lost with its directory"));
        }
    }

    /// Restarts a manager, with an image of its directory from before its last start if there is one; otherwise keeps
    /// an image for later. A newer image cannot be told from the directory itself. Nor can one from before a start that
    /// no other manager heard of, but that start promised nothing.
    pub(crate) fn set_back_manager(&mut self, index: usize, away: Nanos) {
        if !self.managers.are_complete() {
            return;
        }
        let process = &mut self.managers.members[index];
        if process.member.as_ref().and_then(Member::leader).is_none() {
            return;
        }
        match process.image.take() {
            Some((image, incarnation)) if incarnation < process.incarnation => {
                self.begin_with(index, image, away);
                self.trace.line(self.now, || format!("manager {index} is set back to a backup"));
            }
            _ => {
                process.image = Some((process.directory.process_crash(), process.incarnation));
                self.kill(Process::Manager(index), away);
            }
        }
    }

    fn begin_with(&mut self, index: usize, directory: MemDir, away: Nanos) {
        let Some(id) = self.managers.members[index].member.as_ref().and_then(Member::member_id) else {
            return;
        };
        self.managers.lost = Some(id);
        self.kill(Process::Manager(index), away);
        self.managers.members[index].directory = directory;
    }

    /// Checks whether a lost manager has been taken in again.
    pub(super) fn check_readmission(&mut self) {
        if self.managers.are_complete() || !self.managers.are_all_admitted() {
            return;
        }
        quoin_types::mark!("managers.lost_member_readmitted");
        self.managers.lost = None;
        self.trace.line(self.now, || "all managers are members again".to_owned());
        // The critical moment: the leader may take with it what only it knows.
        if !self.healed
            && !self.setup.faults.contains(&Kind::LoseAllManagers)
            && self.fault_random.permille(300)
        {
            let leader = self.managers.leader();
            let away = self.fault_random.wait(self.setup.fault_time);
            self.lose_manager(leader, away);
        }
    }
}
