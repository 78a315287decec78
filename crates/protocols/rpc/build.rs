//! Compiles the services of `/proto`. Their messages are those of `quoin_api`.

use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Read at run time, so that a build directory copied with its source tree does not read the old tree's files.
    let root = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("../../../proto");
    println!("cargo::rerun-if-changed={}", root.display());
    let files = ["cluster", "agent", "raft"].map(|name| format!("quoin/v1/{name}.proto"));
    let services = tonic_prost_build::configure().extern_path(".quoin.v1", "::quoin_api::v1");
    services.compile_fds(protox::compile(files, [root])?)?;
    Ok(())
}
