//! Compiles the CSI's messages and services.

use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join("../../../proto/csi/v1");
    println!("cargo::rerun-if-changed={}", root.display());
    Ok(tonic_prost_build::configure().btree_map(".").compile_fds(protox::compile(["csi.proto"], [root])?)?)
}
