//! A gateway fetches keys. That takes a while, and sometimes fails until the faults end.

use super::Due;
use super::attach::Waiter;
use crate::queue::{MILLISECOND, Nanos};
use crate::world::World;
use crate::world::keys::{unwrap_key, wrapping_key};
use quoin_cipher::{Cipher, DataKey};
use quoin_gateway::control::{KeyOrder, OpenError, OpenErrorKind};
use quoin_gateway::shards::Shard;
use quoin_types::{VolumeId, WrappedKey, mark};
use std::convert::Infallible;

/// The average time that it takes.
const FETCH_TIME: Nanos = 10 * MILLISECOND;
const FAILURES_PERMILLE: u64 = 150;

/// What keys are fetched for.
pub(super) enum KeyWork {
    Client(Waiter, Vec<WrappedKey>),
    Steward(Shard, VolumeId, Vec<WrappedKey>),
    Order(KeyOrder),
}

fn ciphers(keys: &[WrappedKey]) -> Vec<Cipher> {
    keys.iter().map(|key| unwrap_key(key).cipher()).collect()
}

impl World {
    pub(super) fn fetch_keys(&mut self, index: usize, work: KeyWork) {
        let Some(running) = self.running_gateway(index) else { return };
        let number = running.next_number();
        running.key_work.insert(number, work);
        let wait = self.fault_random.wait(FETCH_TIME);
        self.arm_gateway_at(index, self.now + wait, Due::Keys(number));
    }

    pub(super) fn keys_have_come(&mut self, index: usize, number: u64) {
        let Some(work) = self.running_gateway(index).and_then(|one| one.key_work.remove(&number)) else {
            return;
        };
        let has_failed = !self.healed && self.fault_random.permille(FAILURES_PERMILLE);
        match work {
            KeyWork::Client(waiter, _) if has_failed => {
                mark!("encryption.client_lacks_key");
                let error = OpenError::new(OpenErrorKind::Denied, "no key");
                self.continue_after_attach(index, waiter.asker, Err(error));
            }
            KeyWork::Client(mut waiter, keys) => {
                let step = waiter.attaching.on_keys(ciphers(&keys));
                self.take_attach_step(index, waiter, step);
            }
            KeyWork::Steward(shard, volume, keys) => {
                mark!("encryption.steward_needs_keys");
                let ciphers = if has_failed { Vec::new() } else { ciphers(&keys) };
                self.gateway_event(index, |running, _| running.shards[shard.0].core.unlock(volume, &ciphers));
            }
            KeyWork::Order(order) => {
                let result = if has_failed { Err("no key".to_owned()) } else { Ok(self.wrap(&order)) };
                self.gateway_event(index, |running, _| {
                    running.first().control.on_key_wrapped(order, result);
                    running.first().awaits_news = true;
                });
            }
        }
    }

    fn wrap(&mut self, order: &KeyOrder) -> WrappedKey {
        let Ok(new) = DataKey::generate(|bytes| {
            bytes.fill_with(|| self.id_random.next() as u8);
            Ok::<_, Infallible>(())
        });
        let key = order.existing.as_ref().filter(|_| order.keeps_data_key).map_or(new, unwrap_key);
        wrapping_key(&order.name).wrap(order.name.clone(), &key)
    }
}
