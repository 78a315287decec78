//! Arithmetic on the load and the space of the whole cluster. The figures come from members, so nothing here overflows.

use crate::measured::sum;
use crate::v1::{ClusterSpace, Load, Measured, Node, NodeHealth, RequestKind};
use std::time::Duration;

/// How far back the managers remember the cluster's usage.
pub const USAGE_KEPT: Duration = Duration::from_secs(24 * 3600);
/// How long before a pool is full the status warns of it.
pub const FULL_WARNING: Duration = Duration::from_secs(7 * 24 * 3600);

impl From<&Measured> for Load {
    fn from(measured: &Measured) -> Self {
        let reads = measured.of(RequestKind::Read);
        let writes = measured.of(RequestKind::Write);
        Self {
            reads: reads.count,
            writes: writes.count,
            flushes: measured.of(RequestKind::Flush).count,
            read_bytes: reads.bytes,
            write_bytes: writes.bytes,
            latency_us: measured.io().total_us(),
        }
    }
}

impl Load {
    /// Both together.
    pub fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    /// What was added to these totals after the earlier ones.
    pub fn since(self, earlier: Self) -> Self {
        self.combine(earlier, u64::saturating_sub)
    }

    /// The mean latency, if there were any requests.
    pub fn mean_us(self) -> Option<u64> {
        self.latency_us.checked_div(sum(&[self.reads, self.writes, self.flushes]))
    }

    fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            reads: with(self.reads, other.reads),
            writes: with(self.writes, other.writes),
            flushes: with(self.flushes, other.flushes),
            read_bytes: with(self.read_bytes, other.read_bytes),
            write_bytes: with(self.write_bytes, other.write_bytes),
            latency_us: with(self.latency_us, other.latency_us),
        }
    }
}

impl Node {
    /// Its capacity, as far as its filesystem has room for it.
    pub fn usable_bytes(&self) -> u64 {
        self.capacity_bytes.saturating_sub(self.unbacked_bytes)
    }

    /// Its `used_bytes`, unless that is only 0 because it has not reported to this leader.
    pub fn reported_used_bytes(&self) -> Option<u64> {
        self.free_bytes.map(|_| self.used_bytes)
    }
}

impl ClusterSpace {
    /// The space of these storage nodes together.
    pub fn of<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Self {
        let mut all = Self::default();
        for node in nodes {
            let Some(free) = node.free_bytes.filter(|_| node.health() == NodeHealth::Online) else {
                all.offline_bytes = all.offline_bytes.saturating_add(node.capacity_bytes);
                continue;
            };
            let used = node.used_bytes;
            let unused = node.capacity_bytes.saturating_sub(used);
            let free = free.min(unused);
            all.used_bytes = all.used_bytes.saturating_add(used);
            all.free_bytes = all.free_bytes.saturating_add(free);
            all.reserved_bytes = all.reserved_bytes.saturating_add(unused - free);
        }
        all
    }

    /// Its parts, each with its name in metrics and charts.
    pub fn parts(self) -> [(&'static str, u64); 4] {
        [
            ("used", self.used_bytes),
            ("free", self.free_bytes),
            ("reserved", self.reserved_bytes),
            ("offline", self.offline_bytes),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(health: NodeHealth, used_bytes: u64, free_bytes: Option<u64>, detail: &str) -> [u64; 4] {
        let node = Node {
            health: health.into(),
            capacity_bytes: 100,
            used_bytes,
            free_bytes,
            detail: detail.to_owned(),
            ..Node::default()
        };
        ClusterSpace::of(&[node]).parts().map(|(_, bytes)| bytes)
    }

    #[test]
    fn only_what_writes_can_take_is_free() {
        assert_eq!(parts(NodeHealth::Online, 10, Some(85), ""), [10, 85, 5, 0]);
        assert_eq!(parts(NodeHealth::Online, 0, None, "has not reported yet"), [0, 0, 0, 100]);
        assert_eq!(parts(NodeHealth::Unreachable, 10, Some(85), "is silent"), [0, 0, 0, 100]);
        assert_eq!(parts(NodeHealth::Online, 200, Some(u64::MAX), ""), [200, 0, 0, 0]);
    }
}
