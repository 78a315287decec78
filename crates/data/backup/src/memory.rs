//! A store in memory, for tests and the simulator. Delays and faults are up to whoever passes it the calls.

use crate::bucket::{BucketCall, Cause, Listed, Trouble};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Objects in memory.
#[derive(Clone, Default, Debug)]
pub struct MemoryBucket {
    /// By their names.
    pub objects: BTreeMap<String, Bytes>,
}

impl MemoryBucket {
    /// Carries out a call and answers it.
    pub fn carry_out(&mut self, call: BucketCall) {
        self.apply(call)();
    }

    /// Carries out a call. Calling the result sends the answer, and dropping it loses the answer.
    ///
    /// # Panics
    /// If an object is overwritten with other content, which would use a nonce twice.
    pub fn apply(&mut self, call: BucketCall) -> Box<dyn FnOnce()> {
        match call {
            BucketCall::Get { name, range, reply } => {
                let part = self.objects.get(&name).map(|data| {
                    let within = |at: u64| at.min(data.len() as u64) as usize;
                    data.slice(within(range.start)..within(range.end))
                });
                let part = part.ok_or(Trouble { cause: Cause::Missing, detail: String::new() });
                Box::new(|| reply.send(part))
            }
            BucketCall::Put { name, data, reply } => {
                let former = self.objects.insert(name.clone(), data.clone());
                // A key that a test has damaged is overwritten with its original.
                let is_mended = name.starts_with("keys/");
                assert!(
                    is_mended || former.is_none_or(|former| former == data),
                    "{name} was written with two contents"
                );
                Box::new(|| reply.send(Ok(())))
            }
            BucketCall::List { folder, reply } => {
                let prefix = format!("{folder}/");
                let below =
                    self.objects.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(&prefix));
                let listed =
                    below.map(|(name, data)| Listed { name: name.clone(), bytes: data.len() as u64 });
                let listed = listed.collect();
                Box::new(|| reply.send(Ok(listed)))
            }
            BucketCall::Delete { name, reply } => {
                self.objects.remove(&name);
                Box::new(|| reply.send(Ok(())))
            }
        }
    }
}
