//! Whether any gateway still has the keys of the encrypted volumes. A gateway reads a key only to open a volume, so
//! without these checks nobody would miss one until the next failover.
//!
//! A check is an ordinary order to wrap one volume's data key again, whose result is thrown away.

use super::{KeyWish, Live, Wrapping};
use quoin_cluster::{ClusterTime, RequestId, State};
use quoin_types::{GatewayId, InstanceId, KeyId, KeyName, WrappedKey};
use std::collections::BTreeMap;
use std::time::Duration;

/// How often the volumes are searched for keys, and a missing key is asked for again.
const SOON: Duration = Duration::from_secs(10);
/// How long a key counts as present, unless a gateway stops. Each check may call a key service.
const TRUSTED_FOR: Duration = Duration::from_secs(300);
/// The most keys that are checked at once.
const AT_ONCE: usize = 8;

#[derive(Debug, Default)]
pub(super) struct KeyChecks {
    keys: BTreeMap<(KeyName, KeyId), Check>,
    next_search_at: ClusterTime,
    /// The gateways that were online at the last search.
    gateways: Vec<InstanceId>,
    /// How many checks this leader has begun.
    begun: u64,
}

#[derive(Debug)]
struct Check {
    /// A data key that needs the key.
    sample: WrappedKey,
    due_at: ClusterTime,
    /// The order, while gateways are being asked.
    order: Option<RequestId>,
    /// If no gateway had the key the last time: one of them, and its reason.
    refusal: Option<(GatewayId, String)>,
}

impl Live {
    /// Begins the checks that are due, and takes the results of the others.
    pub(crate) fn check_keys(&mut self, state: &State) {
        if self.is_leader_new() {
            return;
        }
        let now = self.now();
        let mut checks = std::mem::take(&mut self.key_checks);
        if now >= checks.next_search_at {
            checks.search(state, self.online_gateways().map(|(_, report)| report.instance).collect(), now);
        }
        // Those under way come first, and then those that have waited longest.
        let mut due: Vec<&mut Check> = checks.keys.values_mut().filter(|check| check.due_at <= now).collect();
        due.sort_by_key(|check| (check.order.is_none(), check.due_at));
        for check in due.into_iter().take(AT_ONCE) {
            checks.begun += u64::from(check.order.is_none());
            let new = RequestId(((u128::from(self.term) << 64) | u128::from(checks.begun)).to_be_bytes());
            let order = *check.order.get_or_insert(new);
            self.continue_check(check, order);
        }
        self.key_checks = checks;
    }

    fn continue_check(&mut self, check: &mut Check, order: RequestId) {
        let wish = KeyWish {
            volume: String::new(),
            name: check.sample.name().clone(),
            existing: Some(check.sample.clone()),
            keeps_data_key: true,
            only: None,
        };
        let pause = match self.wrap_key(&wish, Some(check.sample.key_id()), order) {
            Wrapping::Pending => return,
            Wrapping::Done(_) => {
                check.refusal = None;
                TRUSTED_FOR
            }
            Wrapping::Failed(errors) => {
                // If no gateway could be asked, nothing new is known.
                check.refusal = errors.into_iter().next().or(check.refusal.take());
                SOON
            }
        };
        check.order = None;
        check.due_at = self.now().after(pause);
    }

    /// Whether some key was missing on all gateways.
    pub(crate) fn misses_keys(&self) -> bool {
        self.key_checks.keys.values().any(|check| check.refusal.is_some())
    }

    /// If no gateway has the key that this data key needs: one of them, and its reason.
    pub(crate) fn key_refusal(&self, key: &WrappedKey) -> Option<&(GatewayId, String)> {
        self.key_checks.keys.get(&(key.name().clone(), key.key_id()))?.refusal.as_ref()
    }
}

impl KeyChecks {
    fn search(&mut self, state: &State, gateways: Vec<InstanceId>, now: ClusterTime) {
        let has_lost_gateway = self.gateways.iter().any(|known| !gateways.contains(known));
        let living = state.volumes().values().filter(|volume| state.is_wanted(volume));
        let mut samples = BTreeMap::new();
        for key in living.flat_map(|volume| volume.wrapped_keys()) {
            samples.entry((key.name(), key.key_id())).or_insert(key);
        }
        let mut before = std::mem::take(&mut self.keys);
        for sample in samples.into_values() {
            let key = (sample.name().clone(), sample.key_id());
            let new = || Check { sample: sample.clone(), due_at: now, order: None, refusal: None };
            let mut check = before.remove(&key).unwrap_or_else(new);
            if has_lost_gateway {
                check.due_at = check.due_at.min(now);
            }
            self.keys.insert(key, check);
        }
        self.gateways = gateways;
        self.next_search_at = now.after(SOON);
    }
}
