//! Data keys that requests wait for. Only gateways have keys, so the answers to their heartbeats ask them to wrap one,
//! and their next heartbeats bring it. Nobody knows which gateway has which key, so they are asked until one succeeds.

use super::Live;
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::{ClusterTime, RequestId};
use quoin_types::{GatewayId, KeyId, KeyName, WrappedKey};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long an order is kept after a request last asked for it.
const KEPT_FOR: Duration = Duration::from_secs(30);
/// The most gateways that work on one order at a time. Each may call a key service.
const ASKED_MAX: usize = 3;
/// The most characters that are kept of a gateway's error.
const ERROR_CHARS_MAX: usize = 400;

/// What a request wants wrapped. A key service may take longer than a request has, so a later request with the same
/// wish continues where the first one ended.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct KeyWish {
    /// The name of the volume that it is for.
    pub(crate) volume: String,
    /// The key to wrap with.
    pub(crate) name: KeyName,
    /// A key that the gateway must be able to unwrap.
    pub(crate) existing: Option<WrappedKey>,
    /// Whether that one is wrapped again. Otherwise it is a new one.
    pub(crate) keeps_data_key: bool,
    /// The only gateway to ask, to find out whether it has these keys.
    pub(crate) only: Option<GatewayId>,
}

/// How far a wish has come.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Wrapping {
    Done(WrappedKey),
    Pending,
    /// No gateway that is online can do it. These are the reasons of those that were asked.
    Failed(Vec<(GatewayId, String)>),
}

pub(super) type KeyOrders = BTreeMap<KeyWish, KeyOrder>;

#[derive(Debug)]
pub(super) struct KeyOrder {
    id: RequestId,
    pub(super) until: ClusterTime,
    /// The gateways that were asked, each with its error once it has failed.
    asked: BTreeMap<GatewayId, Option<String>>,
    /// The key that volumes know under the wish's name, if any does (rule K5).
    key_id: Option<KeyId>,
    wrapped: Option<WrappedKey>,
    /// The request that got the key. No other one does, or two volumes could have the same.
    taken_by: Option<RequestId>,
}

impl KeyWish {
    fn is_met_by(&self, key: &WrappedKey) -> bool {
        let is_existing = self.existing.as_ref().is_some_and(|existing| existing.id() == key.id());
        *key.name() == self.name && is_existing == self.keeps_data_key
    }

    fn may_go_to(&self, gateway: &GatewayId) -> bool {
        self.only.as_ref().is_none_or(|only| only == gateway)
    }
}

impl Live {
    /// Has gateways asked for a key, unless they have been already. If `key_id` is known, no other key will do.
    pub(crate) fn wrap_key(&mut self, wish: &KeyWish, key_id: Option<KeyId>, request: RequestId) -> Wrapping {
        let wrapping = self.advance_order(wish, key_id, request);
        if matches!(wrapping, Wrapping::Failed(_)) {
            // The order is forgotten, so that the next request sees what the operator has mended.
            self.key_orders.remove(wish);
        }
        wrapping
    }

    /// Like [`Live::wrap_key`] for one wish after another, until one is met. Returns the index of the wish that it has
    /// reached, and how far that has come. If all have failed, that is the first.
    pub(crate) fn wrap_any_key(
        &mut self,
        wishes: &[(KeyWish, Option<KeyId>)],
        request: RequestId,
    ) -> (usize, Wrapping) {
        // Gateways answer by the order's id, and the request's own may still be needed for a new data key.
        let id = |index: usize| {
            RequestId((!u128::from_le_bytes(request.0) ^ ((index as u128) << 64)).to_le_bytes())
        };
        let mut first_errors = None;
        for (index, (wish, key_id)) in wishes.iter().enumerate() {
            match self.advance_order(wish, *key_id, id(index)) {
                Wrapping::Failed(errors) => first_errors = first_errors.or(Some(errors)),
                Wrapping::Pending => return (index, Wrapping::Pending),
                done @ Wrapping::Done(_) => {
                    // The failures before it only count for this request.
                    for (index, (failed, _)) in wishes[..index].iter().enumerate() {
                        self.key_orders
                            .entry(failed.clone())
                            .and_modify(|order| order.taken_by = Some(id(index)));
                    }
                    return (index, done);
                }
            }
        }
        for (wish, _) in wishes {
            self.key_orders.remove(wish);
        }
        (0, Wrapping::Failed(first_errors.unwrap_or_default()))
    }

    fn advance_order(&mut self, wish: &KeyWish, key_id: Option<KeyId>, request: RequestId) -> Wrapping {
        let known =
            self.key_orders.remove(wish).filter(|order| order.taken_by.is_none_or(|by| by == request));
        let until = self.now().after(KEPT_FOR);
        let new =
            || KeyOrder { id: request, until, asked: BTreeMap::new(), key_id, wrapped: None, taken_by: None };
        let mut order = KeyOrder { until, key_id, ..known.unwrap_or_else(new) };
        let has_failed = |gateway: &GatewayId| order.asked.get(gateway).is_some_and(Option::is_some);
        let may_help = |(id, _): (&GatewayId, _)| wish.may_go_to(id) && !has_failed(id);
        // A new leader may not have heard of the gateway with the key yet.
        let is_hopeless = self.led_for > self.patience() && !self.online_gateways().any(may_help);
        let wrapping = match &order.wrapped {
            Some(key) => Wrapping::Done(key.clone()),
            None if is_hopeless => {
                let errors =
                    order.asked.iter().filter_map(|(gateway, error)| Some((gateway.clone(), error.clone()?)));
                Wrapping::Failed(errors.collect())
            }
            None => Wrapping::Pending,
        };
        order.taken_by = order.wrapped.is_some().then_some(request);
        self.key_orders.insert(wish.clone(), order);
        wrapping
    }

    /// Takes the results in a gateway's heartbeat.
    pub(crate) fn record_key_results(&mut self, gateway: &GatewayId, results: &[v1::KeyResult]) {
        for (wish, order) in self.key_orders.iter_mut().filter(|(_, order)| order.wrapped.is_none()) {
            let Some(result) = results.iter().find(|result| result.id == order.id.0) else { continue };
            let Some(error) = order.asked.get_mut(gateway) else { continue };
            let said = match WrappedKey::parse(&result.wrapped_key).ok().filter(|key| wish.is_met_by(key)) {
                Some(key) if order.key_id.is_none_or(|known| known == key.key_id()) => {
                    order.wrapped = Some(key);
                    continue;
                }
                Some(_) => "its key of that name is not the one that volumes were encrypted with",
                None if result.error.is_empty() => "its answer is not what was asked for",
                None => &result.error,
            };
            *error = Some(said.chars().filter(|one| !one.is_control()).take(ERROR_CHARS_MAX).collect());
        }
    }

    /// What the answer to a gateway's heartbeat asks of it.
    pub(crate) fn key_orders_for(&mut self, gateway: &GatewayId) -> Vec<v1::KeyOrder> {
        if self.key_orders.is_empty() {
            return Vec::new();
        }
        let (mut orders, mut messages) = (std::mem::take(&mut self.key_orders), Vec::new());
        for (wish, order) in orders.iter_mut().filter(|(_, order)| order.wrapped.is_none()) {
            let is_online =
                |id: &GatewayId| self.gateways.get(id).is_some_and(|report| self.is_online(report));
            let working = order.asked.iter().filter(|(id, error)| error.is_none() && is_online(id));
            if working.count() < ASKED_MAX && wish.may_go_to(gateway) {
                order.asked.entry(gateway.clone()).or_default();
            }
            if order.asked.get(gateway) == Some(&None) {
                messages.push(v1::KeyOrder {
                    id: order.id.0.to_vec(),
                    name: wish.name.to_string(),
                    existing: wish.existing.to_message(),
                    keeps_data_key: wish.keeps_data_key,
                });
            }
        }
        self.key_orders = orders;
        messages
    }
}
