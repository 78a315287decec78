//! The managers' orders to wrap a data key. They come with the replies to heartbeats, and heartbeats answer them.

use super::Control;
use crate::convert;
use quoin_api::v1;
use quoin_types::{KeyName, WrappedKey};
use std::collections::BTreeMap;

/// An order to wrap a data key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyOrder {
    pub(crate) id: Vec<u8>,
    /// The key to wrap it with.
    pub name: KeyName,
    /// A key to unwrap first. If that is impossible, the order fails.
    pub existing: Option<WrappedKey>,
    /// Whether that one is wrapped. Otherwise it is a new, random one.
    pub keeps_data_key: bool,
}

/// The orders that are taken, each with its result once there is one. A result is sent once: if it is lost, the order
/// comes again.
#[derive(Default, Debug)]
pub(super) struct KeyOrders(BTreeMap<Vec<u8>, Option<Result<WrappedKey, String>>>);

impl KeyOrders {
    pub(super) fn take_results(&mut self) -> Vec<v1::KeyResult> {
        let done = self.0.extract_if(.., |_, result| result.is_some());
        let message = |(id, result): (_, Option<Result<WrappedKey, _>>)| {
            Some(match result? {
                Ok(key) => v1::KeyResult { id, wrapped_key: key.to_bytes(), error: String::new() },
                Err(error) => v1::KeyResult { id, wrapped_key: Vec::new(), error },
            })
        };
        done.filter_map(message).collect()
    }
}

impl Control {
    /// The new orders in the reply to a heartbeat. Answer each with [`Control::on_key_wrapped`].
    pub fn take_key_orders(&mut self, reply: &v1::HeartbeatReply) -> Vec<KeyOrder> {
        let mut orders: Vec<_> = reply.key_orders.iter().filter_map(convert::key_order).collect();
        orders.retain(|order| !self.key_orders.0.contains_key(&order.id));
        self.key_orders.0.extend(orders.iter().map(|order| (order.id.clone(), None)));
        orders
    }

    /// An order is carried out, or has failed for this reason. That is [urgent news](Control::has_urgent_news).
    pub fn on_key_wrapped(&mut self, order: KeyOrder, result: Result<WrappedKey, String>) {
        self.key_orders.0.insert(order.id, Some(result));
        self.heartbeats.is_urgent = true;
    }
}
