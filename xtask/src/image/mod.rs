//! `cargo xtask image`: builds the container image, without a container engine and without root.
//!
//! `deploy/Dockerfile` runs this, too, and copies the files that it leaves in `target/image/files`.

mod files;
mod oci;

use crate::package::{self, Build};
use crate::workspace::{self, at};
use std::fs;

/// The name that the chart expects. No registry answers for it, so nobody else's image can take its place.
const REPOSITORY: &str = "localhost/quoin";
/// The user and the group, unless a pod asks for others.
const USER: &str = "65532:65532";
const ENTRYPOINT: &str = "/usr/bin/quoin";

/// Builds the program and the image.
pub(crate) fn run(build: Build) -> Result<(), String> {
    let program = package::program(build)?;
    let dir = workspace::target().join("image");
    let (root, scratch) = (dir.join("files"), dir.join("scratch"));
    workspace::empty_dir(&dir)?;
    files::write(&root, &program, &scratch.join("packages"))?;
    let tag = match build {
        Build::Release => env!("CARGO_PKG_VERSION"),
        Build::Debug => concat!(env!("CARGO_PKG_VERSION"), "-debug"),
    };
    let archive = dir.join(format!("quoin-{tag}.tar"));
    oci::write(&root, tag, &scratch.join("layout"), &archive)?;
    let bytes = fs::metadata(&archive).map_err(at(&archive))?.len();
    println!("{} ({} MiB) has {REPOSITORY}:{tag}", archive.display(), bytes >> 20);
    fs::remove_dir_all(&scratch).map_err(at(&scratch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dockerfile_and_the_chart_agree_with_this_image() {
        for (file, text) in [
            ("Dockerfile", format!("USER {USER}\n")),
            ("Dockerfile", format!("ENTRYPOINT [\"{ENTRYPOINT}\"]\n")),
            ("Dockerfile", format!("rust:{}-", env!("CARGO_PKG_RUST_VERSION"))),
            ("helm/quoin/values.yaml", format!("repository: {REPOSITORY}\n")),
            ("helm/quoin/Chart.yaml", format!("appVersion: \"{}\"\n", env!("CARGO_PKG_VERSION"))),
        ] {
            let found = workspace::read(&workspace::root().join("deploy").join(file)).unwrap();
            assert!(found.contains(&text), "deploy/{file} lacks {text}");
        }
    }
}
