//! The voters of a segment, for those who only have its message.

use crate::v1::{Replica, ReplicaRole, Segment};

impl Segment {
    /// Its voters before and after the change in progress. Each half needs its own majority (rule C1). They differ only in a
    /// joint configuration.
    pub fn halves(&self) -> [Vec<&Replica>; 2] {
        [ReplicaRole::Outgoing, ReplicaRole::Incoming].map(|role| {
            self.replicas
                .iter()
                .filter(|replica| [ReplicaRole::Voter, role].contains(&replica.role()))
                .collect()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joint_configuration_has_two_halves_without_its_learners() {
        let roles = [ReplicaRole::Voter, ReplicaRole::Outgoing, ReplicaRole::Incoming, ReplicaRole::Learner];
        let replica =
            |(id, role): (u64, ReplicaRole)| Replica { id, role: role.into(), ..Default::default() };
        let segment = Segment { replicas: (1..).zip(roles).map(replica).collect(), ..Default::default() };
        let ids = segment.halves().map(|half| Vec::from_iter(half.iter().map(|replica| replica.id)));
        assert_eq!(ids, [[1, 2], [1, 3]]);
    }
}
