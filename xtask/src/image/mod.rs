//! `cargo xtask image`: builds the container images, without a container engine and without root.
//!
//! `deploy/Dockerfile` runs this, too, and copies the files that it leaves in `target/image`.

mod files;
pub(crate) mod nfs;
mod oci;
mod quoin;

use crate::package::{self, Build};
use crate::workspace::{self, at};
use oci::Settings;
use std::fs;
use std::path::Path;

/// The chart expects this. No registry answers for it, so nobody else's images can take their place.
const REGISTRY: &str = "localhost";
/// The user and the group, unless a pod asks for others.
const USER: &str = "65532:65532";
const ENTRYPOINT: &str = "/usr/bin/quoin";

/// Builds the program and the images.
pub(crate) fn run(build: Build) -> Result<(), String> {
    let program = package::program(build)?;
    let dir = workspace::target().join("image");
    let scratch = dir.join("scratch");
    workspace::empty_dir(&dir)?;
    let tag = match build {
        Build::Release => env!("CARGO_PKG_VERSION"),
        Build::Debug => concat!(env!("CARGO_PKG_VERSION"), "-debug"),
    };
    let settings = Settings { name: "quoin", title: "Quoin", tag, user: USER, entrypoint: ENTRYPOINT };
    quoin::write(&dir.join("files"), &program, &scratch)?;
    pack(&dir.join("files"), &settings, &scratch)?;
    nfs::write(&dir.join("nfs-files"), &scratch)?;
    pack(&dir.join("nfs-files"), &nfs::SETTINGS, &scratch)
}

/// Writes the archive beside `root`, and removes `scratch`.
fn pack(root: &Path, settings: &Settings, scratch: &Path) -> Result<(), String> {
    let archive = root.with_file_name(format!("{}-{}.tar", settings.name, settings.tag));
    oci::write(root, settings, &scratch.join("layout"), &archive)?;
    let bytes = fs::metadata(&archive).map_err(at(&archive))?.len();
    println!("{} ({} MiB) has {}", archive.display(), bytes >> 20, settings.reference());
    fs::remove_dir_all(scratch).map_err(at(scratch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dockerfile_and_the_chart_agree_with_these_images() {
        for (file, text) in [
            ("Dockerfile", format!("USER {USER}\n")),
            ("Dockerfile", format!("ENTRYPOINT [\"{ENTRYPOINT}\"]\n")),
            ("Dockerfile", format!("rust:{}-", env!("CARGO_PKG_RUST_VERSION"))),
            ("helm/quoin/values.yaml", format!("repository: {REGISTRY}/quoin\n")),
            ("Dockerfile", format!("ENTRYPOINT [\"{}\"]\n", nfs::SETTINGS.entrypoint)),
            ("Dockerfile", format!("-t {} ", nfs::SETTINGS.reference())),
            ("helm/quoin/templates/_shares.tpl", format!(".tag | default \"{}\"", nfs::SETTINGS.tag)),
            ("helm/quoin/Chart.yaml", format!("appVersion: \"{}\"\n", env!("CARGO_PKG_VERSION"))),
        ] {
            let found = workspace::read(&workspace::root().join("deploy").join(file)).unwrap();
            assert!(found.contains(&text), "deploy/{file} lacks {text}");
        }
    }
}
