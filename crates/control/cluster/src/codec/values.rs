//! How numbers, ids, enums and collections are stored in the fields of messages.

use super::{Codec, CodecError};
use crate::backups::{JobStage, RepositoryId};
use crate::commands::{AttemptEnd, RequestId, SegmentAt};
use crate::read_back::{Damage, Dismissal, ReadBack};
use crate::{
    Cause, ChangeStage, ClusterTime, Content, Format, GroupStage, Keeping, Mode, Reason, ReplicaState,
    SnapshotState,
};
use prost::bytes::Bytes;
use quoin_api::v1;
use quoin_types::identity::{Principal, Role};
use quoin_types::{
    ClusterId, DirectoryId, DiskId, Durability, Epoch, GatewayId, Generation, HistoryId, InstanceId, NodeId,
    ReplicaId, SnapshotId, VolumeId, WrappedKey,
};
use std::collections::{BTreeMap, BTreeSet};

/// Implements [`Codec`] for some types from two expressions.
macro_rules! convert {
    ($($name:ty),* => $message:ty, |$this:ident| $to:expr, |$stored:ident| $from:expr) => {$(
        impl Codec<$message> for $name {
            fn to_message(&self) -> $message {
                let $this = self;
                $to
            }

            fn from_message($stored: $message) -> Result<Self, CodecError> {
                $from
            }
        }
    )*};
}

convert!(bool => bool, |this| *this, |m| Ok(m));
convert!(u32 => u32, |this| *this, |m| Ok(m));
convert!(u64 => u64, |this| *this, |m| Ok(m));
convert!(String => String, |this| this.clone(), |m| Ok(m));
convert!(Bytes => Vec<u8>, |this| this.to_vec(), |m| Ok(m.into()));
convert!(Principal, Role => String, |this| this.to_string(), |m| m.parse().map_err(|_| CodecError::Unknown("role")));
convert!(v1::Freeze => i32, |this| *this as i32, |m| Self::try_from(m).map_err(|_| CodecError::Unknown("Freeze")));
convert!(v1::Reached => v1::Reached, |this| *this, |m| Ok(m));
convert!(v1::DiskErrors => Option<v1::DiskErrors>, |this| Some(*this), |m| Ok(m.unwrap_or_default()));
convert!(v1::Comparison => v1::Comparison, |this| this.clone(), |m| Ok(m));
convert!(v1::SeriesMarks => v1::SeriesMarks, |this| this.clone(), |m| Ok(m));
convert!(Box<v1::SeriesFindings> => v1::SeriesFindings, |this| (**this).clone(), |m| Ok(Self::new(m)));
convert!(GatewayId => String, |this| this.0.clone(), |m| Ok(Self(m)));
convert!(Epoch, Generation, NodeId, ReplicaId, SnapshotId, VolumeId => u64, |this| this.0, |m| Ok(Self(m)));
convert!(ClusterTime => u64, |this| this.as_millis(), |m| Ok(Self::from_millis(m)));
convert!(Format => u32, |this| *this as u32, |m| Self::numbered(m).ok_or(CodecError::Unknown("format")));
convert!(BTreeSet<u64> => Vec<u64>, |this| this.iter().copied().collect(), |m| Ok(m.into_iter().collect()));
convert!(BTreeSet<String> => Vec<String>, |this| this.iter().cloned().collect(), |m| Ok(m.into_iter().collect()));
convert!([u8; 12], [u8; 16] => Vec<u8>, |this| this.to_vec(), |m| m.try_into().map_err(|_| CodecError::Field("an id")));
convert!(
    ClusterId, DirectoryId, DiskId, HistoryId, InstanceId, RepositoryId, RequestId => Vec<u8>,
    |this| this.0.to_vec(),
    |m| m.try_into().map(Self).map_err(|_| CodecError::Field("an id"))
);
convert!(
    SegmentAt => Option<v1::SegmentAt>,
    |this| Some(this.to_message()),
    |m| Codec::from_message(m.ok_or(CodecError::Field("a segment"))?)
);

convert!(
    WrappedKey => Vec<u8>,
    |this| this.to_bytes(),
    |m| Self::parse(&m).map_err(|_| CodecError::Field("a wrapped key"))
);

/// Stores `None` as protobuf's default: zero, or empty.
macro_rules! optional {
    ($($name:ty),* => $message:ty) => {
        convert!(
            $(Option<$name>),* => $message,
            |this| this.as_ref().map(Codec::to_message).unwrap_or_default(),
            |m| if m == <$message>::default() { Ok(None) } else { Codec::from_message(m).map(Some) }
        );
    };
}

optional!(u32 => u32);
optional!(u64, Epoch, SnapshotId => u64);
optional!(Durability, v1::Freeze => i32);
optional!(GatewayId => String);
optional!(ClusterId, DirectoryId, HistoryId, InstanceId, RepositoryId, RequestId, WrappedKey, [u8; 16] => Vec<u8>);

/// Leaves out a message that has only defaults, so that a state of an older format stays as it was.
macro_rules! unless_default {
    ($($name:ty => $message:ty),*) => {$(
        convert!(
            $name => Option<$message>,
            |this| (*this != Self::default()).then(|| this.to_message()),
            |m| Codec::<$message>::from_message(m.unwrap_or_default())
        );
    )*};
}

unless_default!(ReadBack => v1::StateReadBack, Damage => v1::StateDamage, Dismissal => v1::StateDismissal);

/// Stores an enum as the protobuf enum with the same variants. The variant after a `;` is stored as `UNSPECIFIED`. The
/// last argument is what `UNSPECIFIED` is read as.
macro_rules! enumeration {
    ($name:ident <=> $message:ident { $($variant:ident),* $(; $other:ident)? }, $unspecified:expr) => {
        convert!(
            $name => i32,
            |this| match this {
                $(Self::$variant => v1::$message::$variant.into(),)*
                $(Self::$other => v1::$message::Unspecified.into(),)?
            },
            |m| match v1::$message::try_from(m) {
                $(Ok(v1::$message::$variant) => Ok(Self::$variant),)*
                Ok(v1::$message::Unspecified) => $unspecified.ok_or(CodecError::Field(stringify!($message))),
                Err(_) => Err(CodecError::Unknown(stringify!($message))),
            }
        );
    };
}

enumeration!(AttemptEnd <=> AttemptEnd { Done, Partial, Failed, Refused }, None);
enumeration!(JobStage <=> BackupJobStage { Pending, Done, Failed, Cancelled }, None);
enumeration!(ChangeStage <=> ChangeStage { Filling, Joint }, None);
enumeration!(Content <=> Content { Formatting, HandedOut; Unknown }, Some(Content::Unknown));
enumeration!(Durability <=> Durability { Flush, WriteThrough }, Some(Durability::Flush));
enumeration!(GroupStage <=> GroupStage { Waiting, Pausing, Released }, None);
enumeration!(Keeping <=> Keeping { Unscheduled, All; Nothing }, Some(Keeping::Nothing));
enumeration!(Mode <=> NodeMode { Open, Cordoned, Draining }, Some(Mode::Open));
enumeration!(ReplicaState <=> ReplicaState { Creating, Ready, Dropping }, None);
enumeration!(SnapshotState <=> SnapshotState { Taking, Ready }, None);
enumeration!(
    Reason <=> ReplicaReason {
        Created, Requested, Repair, Drain, Balance, Local, Found, Outdated, GivenUp, Salvaged, Degraded, Spread,
        Relocation;
        Unknown
    },
    Some(Reason::Unknown)
);

// Why a node is absent; `None` if it is online.
convert!(
    Option<Cause> => i32,
    |this| match this {
        None => v1::StoredHealth::Online.into(),
        Some(Cause::Silent) => v1::StoredHealth::Silent.into(),
        Some(Cause::Left) => v1::StoredHealth::Left.into(),
    },
    |m| match v1::StoredHealth::try_from(m) {
        Ok(v1::StoredHealth::Unspecified | v1::StoredHealth::Online) => Ok(None),
        Ok(v1::StoredHealth::Silent) => Ok(Some(Cause::Silent)),
        Ok(v1::StoredHealth::Left) => Ok(Some(Cause::Left)),
        Err(_) => Err(CodecError::Unknown("StoredHealth")),
    }
);

// The managers in `InitCluster` and in `Upgrade`, each of which stores only one thing about them.
convert!(
    BTreeMap<u64, String> => Vec<v1::StateManager>,
    |this| this
        .iter()
        .map(|(id, address)| v1::StateManager { id: *id, address: address.clone(), ..Default::default() })
        .collect(),
    |m| Ok(m.into_iter().map(|manager| (manager.id, manager.address)).collect())
);
convert!(
    BTreeMap<u64, DirectoryId> => Vec<v1::StateManager>,
    |this| this
        .iter()
        .map(|(id, directory)| v1::StateManager { id: *id, directory: directory.to_message(), ..Default::default() })
        .collect(),
    |m| m.into_iter().map(|manager| Ok((manager.id, Codec::from_message(manager.directory)?))).collect()
);

impl<T: Codec<M>, M> Codec<Option<M>> for Option<T> {
    fn to_message(&self) -> Option<M> {
        self.as_ref().map(T::to_message)
    }

    fn from_message(message: Option<M>) -> Result<Self, CodecError> {
        message.map(T::from_message).transpose()
    }
}

impl<T: Codec<M>, M> Codec<Vec<M>> for Vec<T> {
    fn to_message(&self) -> Vec<M> {
        self.iter().map(T::to_message).collect()
    }

    fn from_message(message: Vec<M>) -> Result<Self, CodecError> {
        message.into_iter().map(T::from_message).collect()
    }
}

impl<K: Codec<L> + Ord, L: Ord, T: Codec<M>, M> Codec<BTreeMap<L, M>> for BTreeMap<K, T> {
    fn to_message(&self) -> BTreeMap<L, M> {
        self.iter().map(|(key, value)| (key.to_message(), value.to_message())).collect()
    }

    fn from_message(message: BTreeMap<L, M>) -> Result<Self, CodecError> {
        message.into_iter().map(|(key, value)| Ok((K::from_message(key)?, T::from_message(value)?))).collect()
    }
}
