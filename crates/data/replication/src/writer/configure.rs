//! Changes of the segment's configuration while it is attached (rule C1).
//!
//! The cluster managers decide on the steps; each has a higher generation. A learner is filled like a voter that comes
//! back, but does not count. In a joint configuration, everything that needs a majority needs two: one of the former
//! voters and one of the next. The managers take the last step only after [`Segment::is_settled`] was reported under
//! the joint generation.

use super::voter::Voter;
use super::{Links, Phase, Segment, VoterConfig};
use quoin_types::{Generation, Moment, NodeId};

impl Segment {
    /// The generation of the configuration in use.
    pub fn generation(&self) -> Generation {
        self.config.generation
    }

    /// Switches to another configuration if it is newer than the one in use. Returns the nodes of new members: call
    /// [`Segment::session_up`] for each that has a session.
    pub fn configure(
        &mut self,
        generation: Generation,
        members: &[VoterConfig],
        now: Moment,
        links: &mut dyn Links,
    ) -> Vec<NodeId> {
        if generation <= self.config.generation || members.is_empty() || self.is_fenced() {
            return Vec::new();
        }
        self.config.generation = generation;
        self.last_before_change = self.log.last();
        for index in (0..self.voters.len()).rev() {
            let replica = self.voters[index].config.replica;
            match members.iter().find(|member| member.replica == replica) {
                Some(member) => self.voters[index].config = member.clone(),
                None => self.dismiss(index, now, links),
            }
        }
        let mut added = Vec::new();
        for member in members {
            if self.voter(member.replica).is_none() {
                added.push(member.node);
                self.voters.push(Voter::new(member.clone()));
            }
        }
        match self.phase {
            Phase::Opening { .. } => self.tick_attach(now, links),
            // The choice of the authority depends on the configuration, so it begins again.
            Phase::Recovering { authority } => self.authority_lost(authority, now, links),
            // All voters that could have an acknowledged write took part in choosing what the epoch starts from. That
            // stays true: only the last step removes voters, and it waits until this attachment has settled.
            Phase::Starting => self.run_if_started(),
            Phase::Running | Phase::Fenced => {}
        }
        self.advance(now, links);
        self.start_waiting(now, links);
        added
    }

    /// C1: whether everything that got a seq before this configuration came into use is durable on a majority of it, or
    /// of both halves if it is joint. Only then may the managers leave the joint configuration.
    pub fn is_settled(&self) -> bool {
        self.phase == Phase::Running && self.durable_on_majority() >= self.last_before_change
    }

    /// Removes a member that has left the configuration.
    fn dismiss(&mut self, index: usize, now: Moment, links: &mut dyn Links) {
        self.voters[index].fail("it left the configuration".into());
        if let Phase::Recovering { authority } = self.phase {
            // Ask all voters again before the indices change.
            self.authority_lost(authority, now, links);
        }
        self.retry_reads_of(index, now, links);
        self.voters.remove(index);
    }
}
