//! What the tests of backups need: an S3 server, and the libraries of the independent decoder.

use super::{conda, fetch, pip};
use std::path::PathBuf;

/// Of the program in conda-forge's `seaweedfs-4.18-hfc2019e_0`, for x86-64.
const WEED_SHA256: &str = "a2493e2560472d9ff5db5b1f46f6ce1ebbd3ac6fd9341a4e541b5da903ca4817";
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
