//! The order of a cluster's histories (rule C7).

use crate::v1::History;

impl History {
    /// Whether this history has replaced another one of the same cluster.
    pub fn supersedes(&self, other: &Self) -> bool {
        // Equal ranks need two recoveries in one millisecond, or an older version. Any order that all agree on will do.
        self.cluster_id == other.cluster_id
            && self.id != other.id
            && self.began_with_recovery()
            && (self.rank, &self.id) > (other.rank, &other.id)
    }

    /// Whether there is an earlier history, whose managers may come back.
    pub fn began_with_recovery(&self) -> bool {
        self.rank > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_recovery_of_the_same_cluster_supersedes() {
        let history =
            |cluster, id, rank| History { cluster_id: vec![cluster], id: vec![id], rank, proof: Vec::new() };
        let recovered = history(1, 5, 70);
        assert!(recovered.supersedes(&history(1, 9, 0)) && recovered.supersedes(&history(1, 9, 69)));
        assert!(!recovered.supersedes(&history(1, 2, 71)));
        assert!(!recovered.supersedes(&history(2, 2, 0)), "another cluster");
        assert!(!recovered.supersedes(&history(1, 5, 0)), "the same history");
        assert_ne!(recovered.supersedes(&history(1, 6, 70)), history(1, 6, 70).supersedes(&recovered));
        // A manager that has not applied the upgrade from format 4 does not know the id of its history.
        assert!(!history(1, 5, 0).supersedes(&History { id: Vec::new(), ..history(1, 0, 0) }));
    }
}
