//! Compiles the messages of `/proto` without an installed protoc.

use protox::prost::Message;
use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Read at run time, so that a build directory copied with its source tree does not read the old tree's files.
    let root = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("../../../proto");
    println!("cargo::rerun-if-changed={}", root.display());
    let files =
        ["cluster", "agent", "raft", "state", "inventory"].map(|name| format!("quoin/v1/{name}.proto"));
    // Ordered maps, so that the same message always gives the same bytes.
    let mut config = prost_build::Config::new();
    config.btree_map(["."]).skip_debug([
        ".quoin.v1.JoinRequest",
        ".quoin.v1.TokenContent",
        ".quoin.v1.AuthorityFiles",
        ".quoin.v1.HandAuthorityRequest",
    ]);
    config.type_attribute(".quoin.v1.Comparison", "#[derive(Eq)]");
    let mut descriptors = protox::compile(files, [root])?;
    config.compile_fds(descriptors.clone())?;
    for file in &mut descriptors.file {
        file.source_code_info = None;
    }
    std::fs::write(
        Path::new(&std::env::var("OUT_DIR")?).join("descriptors.bin"),
        descriptors.encode_to_vec(),
    )?;
    Ok(())
}
