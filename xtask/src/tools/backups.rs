//! What the tests and the benchmark of backups need: an S3 server, the libraries of the independent decoder, and rclone.

use super::{conda, fetch, pip};
use std::path::PathBuf;

/// Of the program in conda-forge's `seaweedfs-4.18-hfc2019e_0`, for x86-64.
const WEED_SHA256: &str = "a2493e2560472d9ff5db5b1f46f6ce1ebbd3ac6fd9341a4e541b5da903ca4817";
/// Of the program in `rclone-1.73.3-h519d9b9_0`, likewise.
const RCLONE_SHA256: &str = "abc51ffe154898416ab54bf766c14f2b81f3e0fc282a6daca4f16e9feddaf6fe";
const LIBRARIES: [&str; 2] = ["cryptography==51.0.1", "zstandard==0.26.0"];

/// Fetches what is missing.
pub(super) fn provide() -> Result<(), String> {
    conda::SEAWEEDFS.provide_exactly(WEED_SHA256)?;
    provide_libraries()
}

pub(super) fn libraries() -> PathBuf {
    super::dir().join("backup-decoder")
}

pub(crate) fn provide_libraries() -> Result<(), String> {
    fetch(&libraries(), |dir| {
        let into = dir.join("packages");
        pip(&["install", "--no-compile", "--target"], &into, &LIBRARIES).map(|()| into)
    })
}

/// The same for the benchmark.
pub(crate) fn for_benchmark() -> Result<(), String> {
    conda::SEAWEEDFS.provide_exactly(WEED_SHA256)?;
    conda::RCLONE.provide_exactly(RCLONE_SHA256)
}
