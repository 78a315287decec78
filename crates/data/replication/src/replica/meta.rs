//! The durable protocol state of a replica, and its encoding.
//!
//! The disk engine stores the bytes without interpreting them. New fields are only added at the end.

use super::Rest;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use quoin_types::{Epoch, Generation, InstanceId, SegmentId, Seq, VolumeId};
use quoin_wire::{EpochStart, LeaseHolder, Point};

/// The version of the layout below.
const FORMAT: u16 = 1;

/// What a replica must remember after any crash.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplicaMeta {
    /// The segment that it holds.
    pub segment: SegmentId,
    /// The highest generation that it knows of.
    pub generation: Generation,
    /// The highest epoch that it has promised, and the process that has it (rule W4). Epoch zero: none yet.
    pub promise: LeaseHolder,
    /// The epochs in its state.
    pub history: Vec<EpochStart>,
    /// The common point, while the replica is mixed (rule A3).
    pub mixed: Option<Point>,
    /// While it is mixed: what its pulls have achieved (rule S5). Versions up to 0.3.0 do not read it, and so drop it
    /// with their first promise, before they change any data.
    pub rest: Option<Box<Rest>>,
    /// Whether it may have lost accepted writes in a loss of power (rule A2).
    pub shaken: bool,
    /// Whether the holder of the promise has given it back. This is stored after all writes that were acknowledged, so a
    /// replica that finds it after a loss of power has lost none (rule A2). Older versions drop it with their first promise.
    pub released: bool,
    /// Whether it has copied nothing from another replica since they were last found equal (rule V3). Older versions drop
    /// it with their first promise.
    pub is_independent: bool,
}

/// Why bytes could not be decoded as a replica's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MetaError {
    /// They were written by a later version.
    #[error("the copy's state has format {0}, but this version knows only {FORMAT}")]
    Format(u16),
    /// They end too early.
    #[error("the copy's state is damaged")]
    Damaged,
}

impl ReplicaMeta {
    /// The state of a new replica.
    pub fn new(segment: SegmentId, generation: Generation) -> Self {
        Self { segment, generation, is_independent: true, ..Self::default() }
    }

    /// Encodes the state.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(96 + 16 * self.history.len());
        out.put_u16_le(FORMAT);
        out.put_u64_le(self.segment.volume.0);
        out.put_u32_le(self.segment.index);
        out.put_u64_le(self.generation.0);
        out.put_slice(self.promise.instance.as_bytes());
        out.put_u64_le(self.promise.epoch.0);
        out.put_u8(u8::from(self.shaken));
        let mixed = self.mixed.unwrap_or_default();
        out.put_u8(u8::from(self.mixed.is_some()));
        out.put_u64_le(mixed.epoch.0);
        out.put_u64_le(mixed.seq.0);
        // Versions up to 0.3.0 have the end of their last round in these nine bytes, and no seq reaches the last two.
        out.put_bytes(0, 7);
        out.put_u8(u8::from(self.is_independent));
        out.put_u8(u8::from(self.released));
        put_history(&mut out, &self.history);
        if let Some(rest) = &self.rest {
            rest.encode(&mut out);
        }
        out.freeze()
    }

    /// Decodes the state.
    ///
    /// # Errors
    /// The bytes are damaged or have another format.
    pub fn decode(mut bytes: &[u8]) -> Result<Self, MetaError> {
        match bytes.try_get_u16_le() {
            Ok(FORMAT) => {}
            Ok(other) => return Err(MetaError::Format(other)),
            Err(_) => return Err(MetaError::Damaged),
        }
        Self::fields(bytes).ok_or(MetaError::Damaged)
    }

    fn fields(mut bytes: &[u8]) -> Option<Self> {
        let input = &mut bytes;
        let segment =
            SegmentId { volume: VolumeId(input.try_get_u64_le().ok()?), index: input.try_get_u32_le().ok()? };
        let generation = Generation(input.try_get_u64_le().ok()?);
        let mut instance = [0; 16];
        input.try_copy_to_slice(&mut instance).ok()?;
        let promise =
            LeaseHolder { instance: InstanceId(instance), epoch: Epoch(input.try_get_u64_le().ok()?) };
        let shaken = input.try_get_u8().ok()? != 0;
        let is_mixed = input.try_get_u8().ok()? != 0;
        let point =
            Point { epoch: Epoch(input.try_get_u64_le().ok()?), seq: Seq(input.try_get_u64_le().ok()?) };
        let has_pulled = input.try_get_u8().ok()? != 0;
        let pulled = Seq(input.try_get_uint_le(6).ok()?);
        let is_independent = input.try_get_u8().ok()? != 0;
        let released = input.try_get_u8().ok()? != 0;
        let history = get_history(input)?;
        let rest = if input.has_remaining() {
            Some(Rest::decode(input)?)
        } else {
            // Such a round was in the promised epoch. Common points depend only on where an epoch ends.
            has_pulled.then(|| Rest::at(&[EpochStart { epoch: promise.epoch, first: pulled }], pulled))
        };
        Some(Self {
            segment,
            generation,
            promise,
            history,
            mixed: is_mixed.then_some(point),
            rest: rest.map(Box::new),
            shaken,
            released,
            is_independent,
        })
    }
}

pub(super) fn put_history(out: &mut BytesMut, history: &[EpochStart]) {
    out.put_u32_le(history.len() as u32);
    for start in history {
        out.put_u64_le(start.epoch.0);
        out.put_u64_le(start.first.0);
    }
}

pub(super) fn get_history(input: &mut &[u8]) -> Option<Vec<EpochStart>> {
    let count = input.try_get_u32_le().ok()? as usize;
    if input.remaining() < count.checked_mul(16)? {
        return None;
    }
    Some(
        (0..count)
            .map(|_| EpochStart { epoch: Epoch(input.get_u64_le()), first: Seq(input.get_u64_le()) })
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_round_of_an_older_version_becomes_a_remainder() {
        let mut meta = ReplicaMeta { mixed: Some(Point::default()), ..ReplicaMeta::default() };
        meta.promise.epoch = Epoch(4);
        let mut bytes = meta.encode().to_vec();
        bytes[64..66].copy_from_slice(&[1, 7]);
        let rest = ReplicaMeta::decode(&bytes).unwrap().rest.unwrap();
        assert_eq!((rest.history[0].epoch, rest.through, rest.left.len()), (Epoch(4), Seq(7), 0));
    }

    proptest! {
        #[test]
        fn decoding_reverses_encoding(
            numbers in any::<[u64; 7]>(), index in any::<u32>(), instance in any::<[u8; 16]>(),
            flags in any::<[bool; 5]>(), starts in proptest::collection::vec(any::<(u64, u64)>(), 0..9),
        ) {
            let meta = ReplicaMeta {
                segment: SegmentId { volume: VolumeId(numbers[0]), index },
                generation: Generation(numbers[1]),
                promise: LeaseHolder { instance: InstanceId(instance), epoch: Epoch(numbers[2]) },
                history: starts.iter().map(|(e, s)| EpochStart { epoch: Epoch(*e), first: Seq(*s) }).collect(),
                mixed: flags[0].then_some(Point { epoch: Epoch(numbers[3]), seq: Seq(numbers[4]) }),
                rest: flags[1].then(|| Box::new(Rest::at(&[], Seq(numbers[5])))),
                shaken: flags[2],
                released: flags[3],
                is_independent: flags[4],
            };
            let bytes = meta.encode();
            prop_assert_eq!(ReplicaMeta::decode(&bytes), Ok(meta));
            // Without its remainder, it is still a valid state.
            for cut in (0..bytes.len()).filter(|cut| *cut != 77 + 16 * starts.len()) {
                prop_assert!(ReplicaMeta::decode(&bytes[..cut]).is_err());
            }
        }
    }
}
