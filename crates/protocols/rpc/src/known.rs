//! What a client knows about the cluster managers, and whose answers it takes (rule C7). Pure.

use quoin_api::v1::{Answerer, History, KnownManagers};

/// Of how many clusters the history is kept. A wrong address must not make a client forget its own cluster's.
const CLUSTERS_MAX: usize = 4;
/// More managers than any cluster has.
const MEMBERS_MAX: usize = 32;

/// Why an answer does not count.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Untrusted {
    #[error("belongs to a history that `quoin manager recover` or `rebuild` has abandoned")]
    Abandoned,
    #[error("does not belong to the recovered cluster")]
    Unproven,
    #[error("no longer belongs to this cluster")]
    Stranger,
}

/// The newest history, and the members that its leader has named.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Known(KnownManagers);

impl Known {
    /// Continues from what an earlier process knew.
    pub(crate) fn new(mut stored: KnownManagers, configured: &[String]) -> Self {
        // An operator who replaces every address may mean another cluster.
        if !stored.configured.iter().any(|address| configured.contains(address)) {
            stored.members.clear();
        }
        Self(KnownManagers { configured: configured.to_vec(), ..stored })
    }

    pub(crate) fn message(&self) -> &KnownManagers {
        &self.0
    }

    /// The history that the client follows.
    pub(crate) fn history(&self) -> Option<&History> {
        self.0.histories.first()
    }

    /// Where to look for managers: the configured addresses first.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &String> {
        self.0.configured.iter().chain(self.0.members.iter().filter(|member| !self.is_configured(member)))
    }

    pub(crate) fn is_configured(&self, address: &str) -> bool {
        self.0.configured.iter().any(|configured| configured == address)
    }

    /// Whether an answer from this address counts. Managers without a state name no history.
    pub(crate) fn check(&self, address: &str, named: Option<&History>) -> Result<(), Untrusted> {
        let is_own = |named: &History| self.history().is_some_and(|own| own.cluster_id == named.cluster_id);
        match named {
            Some(named) if self.0.histories.iter().any(|known| known.supersedes(named)) => {
                Err(Untrusted::Abandoned)
            }
            // A recovery sets the newest format, so all managers of its history name it.
            None if self.history().is_some_and(History::began_with_recovery) => Err(Untrusted::Unproven),
            // A former member's address may have been given to a manager of another cluster.
            _ if !self.is_configured(address) && !named.is_some_and(is_own) => Err(Untrusted::Stranger),
            _ => Ok(()),
        }
    }

    /// Learns from an answer that has passed [`Known::check`]. Returns whether it was news.
    pub(crate) fn learn(&mut self, Answerer { history, mut members }: Answerer) -> bool {
        let Some(history) = history else { return false };
        let is_other = self.history().is_none_or(|own| own.id != history.id);
        // A proof changes with the CAs. Each manager has its own, so only the leader replaces one.
        let has_other_proof = !history.proof.is_empty()
            && self.history().is_some_and(|own| {
                own.proof.is_empty() || (!members.is_empty() && own.proof != history.proof)
            });
        if self.history().is_some_and(|own| own.cluster_id != history.cluster_id) {
            self.0.members.clear();
        }
        if is_other || has_other_proof {
            self.0.histories.retain(|known| known.cluster_id != history.cluster_id);
            self.0.histories.insert(0, history);
            self.0.histories.truncate(CLUSTERS_MAX);
        }
        members.truncate(MEMBERS_MAX);
        let has_other_members = !members.is_empty() && members != self.0.members;
        if has_other_members {
            self.0.members = members;
        }
        is_other || has_other_proof || has_other_members
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(addresses: &str) -> Vec<String> {
        addresses.split_whitespace().map(str::to_owned).collect()
    }

    fn history(cluster: u8, rank: u8) -> History {
        History { cluster_id: vec![cluster], id: vec![cluster, rank], rank: rank.into(), proof: Vec::new() }
    }

    fn answer(cluster: u8, rank: u8, members: &str) -> Answerer {
        Answerer { history: Some(history(cluster, rank)), members: list(members) }
    }

    fn restarted(known: &Known, configured: &str) -> Known {
        Known::new(known.message().clone(), &list(configured))
    }

    fn addresses(known: &Known) -> Vec<String> {
        known.addresses().cloned().collect()
    }

    #[test]
    fn no_earlier_history_counts_again() {
        let mut known = Known::new(KnownManagers::default(), &list("a b"));
        assert!(known.learn(answer(1, 0, "a b")));
        assert_eq!(known.check("b", None), Ok(()), "those without a state count until there was a recovery");
        assert!(known.learn(answer(1, 7, "a")));
        for known in [known.clone(), restarted(&known, "b"), restarted(&known, "b c")] {
            assert_eq!(known.check("b", Some(&history(1, 0))), Err(Untrusted::Abandoned));
            assert_eq!(known.check("b", Some(&history(1, 3))), Err(Untrusted::Abandoned), "never seen");
            assert_eq!(known.check("b", None), Err(Untrusted::Unproven));
            assert_eq!([7, 8].map(|rank| known.check("b", Some(&history(1, rank)))), [Ok(()); 2]);
        }
    }

    #[test]
    fn another_cluster_counts_only_at_a_configured_address_and_erases_nothing() {
        let mut known = Known::new(KnownManagers::default(), &list("a"));
        known.learn(answer(1, 7, "a b"));
        assert_eq!(known.check("b", Some(&history(1, 7))), Ok(()));
        assert_eq!(known.check("b", Some(&history(2, 0))), Err(Untrusted::Stranger));
        assert_eq!(known.check("a", Some(&history(2, 0))), Ok(()));
        known.learn(answer(2, 0, ""));
        assert_eq!(addresses(&known), ["a"]);
        assert_eq!(known.check("a", Some(&history(1, 0))), Err(Untrusted::Abandoned));
    }

    #[test]
    fn the_proof_is_the_one_that_a_leader_gave_last() {
        let mut known = Known::new(KnownManagers::default(), &list("a"));
        let mut after = |proof: &[u8], members: &str| {
            let history = Some(History { proof: proof.to_vec(), ..history(1, 7) });
            known.learn(Answerer { history, members: list(members) });
            known.history().unwrap().proof.clone()
        };
        assert_eq!(after(b"", "a"), b"");
        assert_eq!(after(b"first", ""), b"first");
        assert_eq!(after(b"of a follower", ""), b"first");
        assert_eq!(after(b"", "a"), b"first", "a leader of version 0.5.0 signs nothing");
        assert_eq!(after(b"of the leader", "a"), b"of the leader");
    }

    #[test]
    fn members_are_those_that_a_leader_named_last() {
        let mut known = Known::new(KnownManagers::default(), &list("a b c"));
        assert!(known.learn(answer(1, 0, "a d c")) && known.learn(answer(1, 0, "a d e")));
        assert!(!known.learn(answer(1, 0, "a d e")) && !known.learn(answer(1, 0, "")));
        assert_eq!(addresses(&restarted(&known, "a b c")), list("a b c d e"));
        assert_eq!(addresses(&restarted(&known, "b")), list("b a d e"));
        assert_eq!(addresses(&restarted(&known, "x y")), list("x y"));
        // A follower may be the first to answer for a recovered cluster.
        assert!(known.learn(answer(1, 7, "")));
        assert_eq!(addresses(&known), list("a b c d e"));
    }
}
