//! The read leases that a replica has granted (rule R2).

use quoin_types::{InstanceId, Moment};
use quoin_wire::LeaseHolder;
use std::time::Duration;

/// Granted leases that may still run, even if the replica has promised another epoch since.
#[derive(Clone, Debug)]
pub struct Leases {
    /// `None` as the holder: the lease that is assumed after a process start. It cannot be voided.
    running: Vec<(Option<LeaseHolder>, Moment)>,
}

impl Leases {
    /// No lease was ever granted.
    pub fn none() -> Self {
        Self { running: Vec::new() }
    }

    /// An unknown holder may have a lease until `end`.
    pub fn assumed(end: Moment) -> Self {
        Self { running: vec![(None, end)] }
    }

    /// Grants or extends a lease.
    pub fn grant(&mut self, holder: LeaseHolder, now: Moment, end: Moment) {
        self.running.retain(|(other, until)| *until > now && *other != Some(holder));
        self.running.push((Some(holder), end));
    }

    /// Ends the lease of a holder that has given it back or is proven gone.
    pub fn void(&mut self, holder: LeaseHolder) {
        self.running.retain(|(other, _)| *other != Some(holder));
    }

    /// The processes whose leases still run; `None` for an unknown one.
    pub fn holders(&self, now: Moment) -> impl Iterator<Item = Option<InstanceId>> {
        self.running
            .iter()
            .filter(move |(_, end)| *end > now)
            .map(|(holder, _)| holder.map(|holder| holder.instance))
    }

    /// How long leases of processes other than `instance` may still run. That process knows about its own.
    pub fn remainder(&self, now: Moment, instance: InstanceId) -> Duration {
        self.running
            .iter()
            .filter(|(holder, _)| holder.is_none_or(|holder| holder.instance != instance))
            .map(|(_, end)| end.since(now))
            .max()
            .unwrap_or(Duration::ZERO)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::Epoch;

    fn holder(instance: u8, epoch: u64) -> LeaseHolder {
        LeaseHolder { instance: InstanceId([instance; 16]), epoch: Epoch(epoch) }
    }

    fn at(seconds: u64) -> Moment {
        Moment::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn the_latest_end_counts_even_after_another_promise() {
        let mut leases = Leases::assumed(at(5));
        leases.grant(holder(1, 1), at(0), at(8));
        leases.grant(holder(2, 2), at(1), at(9));
        assert_eq!(leases.remainder(at(1), InstanceId([3; 16])), Duration::from_secs(8));
        assert_eq!(leases.remainder(at(1), InstanceId([2; 16])), Duration::from_secs(7));
        leases.void(holder(1, 1));
        assert_eq!(
            leases.remainder(at(1), InstanceId([2; 16])),
            Duration::from_secs(4),
            "the assumed lease stays"
        );
    }

    #[test]
    fn voiding_ends_only_the_named_lease() {
        let mut leases = Leases::none();
        leases.grant(holder(1, 1), at(0), at(8));
        leases.void(holder(1, 2));
        leases.void(holder(2, 1));
        assert_eq!(leases.remainder(at(0), InstanceId([9; 16])), Duration::from_secs(8));
        leases.void(holder(1, 1));
        assert_eq!(leases.remainder(at(0), InstanceId([9; 16])), Duration::ZERO);
    }
}
