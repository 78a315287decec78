//! gRPC for Python, for the example client and the reference of the API.

use super::{fetch, pip, python};
use crate::workspace::{self, at};
use std::fs;
use std::path::PathBuf;

/// If one of them changes, so must the number in [`libraries`].
const LIBRARIES: [&str; 5] = [
    "grpcio==1.86.1",
    "grpcio-tools==1.86.1",
    "protobuf==7.37.1",
    "types-grpcio==1.85.0.20261028",
    "types-protobuf==7.37.0.20261227",
];

/// Fetches what is missing.
pub(super) fn provide() -> Result<(), String> {
    fetch(&libraries(), |dir| {
        let into = dir.join("packages");
        pip(&["install", "--no-compile", "--target"], &into, &LIBRARIES).map(|()| into)
    })
}

/// The tests know this path, too.
pub(super) fn libraries() -> PathBuf {
    super::dir().join("grpc-1")
}

/// Compiles the API. Returns a directory with its types for Python, and the file `descriptors`, which has the comments.
pub(crate) fn generate() -> Result<PathBuf, String> {
    provide()?;
    let dir = workspace::target().join("tmp/api");
    workspace::empty_dir(&dir)?;
    let mut protoc = python::tool("grpc_tools.protoc");
    protoc.args(["-Iproto", "--include_source_info", "--descriptor_set_out"]).arg(dir.join("descriptors"));
    protoc.arg("--pyi_out").arg(&dir);
    let sources = workspace::root().join("proto/quoin/v1");
    for entry in fs::read_dir(&sources).map_err(at(&sources))? {
        protoc.arg(PathBuf::from("quoin/v1").join(entry.map_err(at(&sources))?.file_name()));
    }
    workspace::output(&mut protoc).map(|_| dir)
}
