//! Converts commands and the state to protobuf messages and back.
//!
//! Anything that this version does not know is refused. A member that skipped an unknown command would silently diverge
//! from the others; one that stops can be upgraded.

mod segment;
pub(crate) mod state;
mod values;
mod volume;

/// Why bytes of the log or of a snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// They are not a valid message.
    #[error("damaged: {0}")]
    Damaged(#[from] prost::DecodeError),
    /// A field has a value that no version writes.
    #[error("damaged: {0} has an impossible value")]
    Field(&'static str),
    /// They were written by a later version.
    #[error("written by a later version of quoin (unknown {0}): upgrade this manager")]
    Unknown(&'static str),
}

/// A value that protobuf stores as an `M`.
pub trait Codec<M>: Sized {
    /// Encodes the value.
    fn to_message(&self) -> M;

    /// Decodes a value.
    ///
    /// # Errors
    /// This version would never have written the message.
    fn from_message(message: M) -> Result<Self, CodecError>;
}

/// Implements [`Codec`] field by field. A field that is missing here, or on either side, does not compile. Fields after
/// a `;` have another name in the message, and `and settings` adds the fields of [`VolumeSettings`](crate::VolumeSettings).
macro_rules! codec {
    ($name:ident <=> $module:ident::$message:ident { $($field:ident),* $(; $($own:ident: $stored:ident),*)? }) => {
        impl $crate::codec::Codec<$module::$message> for $name {
            fn to_message(&self) -> $module::$message {
                $module::$message {
                    $($field: $crate::codec::Codec::to_message(&self.$field),)*
                    $($($stored: $crate::codec::Codec::to_message(&self.$own),)*)?
                }
            }

            fn from_message(message: $module::$message) -> Result<Self, $crate::codec::CodecError> {
                Ok(Self {
                    $($field: $crate::codec::Codec::from_message(message.$field)?,)*
                    $($($own: $crate::codec::Codec::from_message(message.$stored)?,)*)?
                })
            }
        }
    };
    ($name:ident <=> $module:ident::$message:ident { $($field:ident),* } and settings) => {
        impl $crate::codec::Codec<$module::$message> for $name {
            fn to_message(&self) -> $module::$message {
                $module::$message {
                    $($field: $crate::codec::Codec::to_message(&self.$field),)*
                    ..$crate::HasSettings::from_settings(&self.settings)
                }
            }

            fn from_message(message: $module::$message) -> Result<Self, $crate::codec::CodecError> {
                Ok(Self {
                    settings: $crate::HasSettings::settings(&message)?,
                    $($field: $crate::codec::Codec::from_message(message.$field)?,)*
                })
            }
        }
    };
}

/// Like [`codec!`], for a command inside `AmendVolumeCommand`, which stores its `volume` apart from the rest.
macro_rules! amendment_codec {
    ($name:ident <=> $module:ident::$message:ident { $($field:ident),* }) => {
        impl $crate::codec::Codec<(u64, $module::$message)> for $name {
            fn to_message(&self) -> (u64, $module::$message) {
                (self.volume.0, $module::$message { $($field: $crate::codec::Codec::to_message(&self.$field),)* })
            }

            fn from_message(message: (u64, $module::$message)) -> Result<Self, $crate::codec::CodecError> {
                let volume = quoin_types::VolumeId(message.0);
                Ok(Self { volume, $($field: $crate::codec::Codec::from_message(message.1.$field)?,)* })
            }
        }
    };
    ($name:ident <=> $scalar:ident as $field:ident) => {
        impl $crate::codec::Codec<(u64, $scalar)> for $name {
            fn to_message(&self) -> (u64, $scalar) {
                (self.volume.0, $crate::codec::Codec::to_message(&self.$field))
            }

            fn from_message(message: (u64, $scalar)) -> Result<Self, $crate::codec::CodecError> {
                let volume = quoin_types::VolumeId(message.0);
                Ok(Self { volume, $field: $crate::codec::Codec::from_message(message.1)? })
            }
        }
    };
}

pub(crate) use {amendment_codec, codec};
