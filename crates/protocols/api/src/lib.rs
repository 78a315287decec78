//! The control plane's messages, generated from `/proto`. The services that exchange them are in `quoin_rpc`.
//!
//! The roles convert messages to the types of `quoin_types` where they arrive. This crate decides nothing.

mod ancestors;
pub mod convert;
mod difference;
mod disk_errors;
mod freeze;
mod halves;
mod history;
pub mod measured;
pub mod packed;
pub mod pools;
mod publications;
mod trust;
pub mod usage;
pub mod zones;

/// The definitions of all messages and services, as an encoded `FileDescriptorSet`.
pub static DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Package `quoin.v1`.
#[allow(missing_docs, clippy::all, unused_qualifications, unreachable_pub)]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/quoin.v1.rs"));
}
