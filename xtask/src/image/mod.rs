//! `cargo xtask image`: builds the container images, without a container engine and without root.
//!
//! `deploy/Dockerfile` runs this, too, and copies the files that it leaves in `target/image`.

mod files;
pub(crate) mod nfs;
mod oci;
mod quoin;

use crate::package::{Build, Program};
use crate::workspace::{self, at};
use oci::Settings;
use std::fs;
use std::path::{Path, PathBuf};

/// The chart expects this. No registry answers for it, so nobody else's images can take their place.
const REPOSITORY: &str = "localhost/quoin";
/// Bottlerocket mounts a `modprobe` that can read its modules in the first directory.
const PATH: &str = "/usr/local/sbin:/usr/bin";
/// The user and the group, unless a pod asks for others.
const USER: &str = "65532:65532";
const ENTRYPOINT: &str = "/usr/bin/quoin";

/// An image in an archive.
pub(crate) struct Packed {
    pub(crate) archive: PathBuf,
    /// Its repository and tag.
    pub(crate) reference: String,
    pub(crate) digest: String,
}

/// Builds the program and the images.
pub(crate) fn run(build: Build) -> Result<(), String> {
    for Packed { archive, reference, .. } in write(&[build], REPOSITORY, &workspace::target().join("image"))?
    {
        let bytes = fs::metadata(&archive).map_err(at(&archive))?.len();
        println!("{} ({} MiB) has {reference}", archive.display(), bytes >> 20);
    }
    Ok(())
}

/// Replaces `dir` with the main image and that for shares, for the architectures of these builds. The last one's files
/// stay there, too.
pub(crate) fn write(builds: &[Build], repository: &str, dir: &Path) -> Result<[Packed; 2], String> {
    let tag = match builds {
        [Build::Debug] => concat!(env!("CARGO_PKG_VERSION"), "-debug"),
        _ => env!("CARGO_PKG_VERSION"),
    };
    let settings =
        Settings { suffix: "", title: "Quoin", tag, user: USER, path: PATH, entrypoint: ENTRYPOINT };
    let [scratch, files, nfs_files] = ["scratch", "files", "nfs-files"].map(|name| dir.join(name));
    workspace::empty_dir(dir)?;
    let mut main = oci::Layout::new(settings, scratch.join("main"))?;
    let mut shares = oci::Layout::new(nfs::SETTINGS, scratch.join("nfs"))?;
    for build in builds {
        let (program, packages) = (Program::build(*build)?, scratch.join("packages"));
        quoin::write(&files, &program, &packages)?;
        main.add(&files, program.architecture)?;
        nfs::write(&nfs_files, program.architecture, &packages)?;
        shares.add(&nfs_files, program.architecture)?;
    }
    let packed = [main.pack(repository, dir)?, shares.pack(repository, dir)?];
    fs::remove_dir_all(&scratch).map_err(at(&scratch))?;
    Ok(packed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dockerfile_and_the_chart_agree_with_these_images() {
        for (file, text) in [
            ("Dockerfile", format!("ENV PATH={PATH}\n")),
            ("Dockerfile", format!("USER {USER}\n")),
            ("Dockerfile", format!("ENTRYPOINT [\"{ENTRYPOINT}\"]\n")),
            ("Dockerfile", format!("rust:{}-", env!("CARGO_PKG_RUST_VERSION"))),
            ("helm/quoin/values.yaml", format!("repository: {REPOSITORY}\n")),
            ("Dockerfile", format!("ENTRYPOINT [\"{}\"]\n", nfs::SETTINGS.entrypoint)),
            ("Dockerfile", format!("-t {} ", nfs::SETTINGS.reference(REPOSITORY))),
            ("helm/quoin/templates/_shares.tpl", format!(".tag | default \"{}\"", nfs::SETTINGS.tag)),
            ("helm/quoin/Chart.yaml", format!("appVersion: \"{}\"\n", env!("CARGO_PKG_VERSION"))),
        ] {
            let found = workspace::read(&workspace::root().join("deploy").join(file)).unwrap();
            assert!(found.contains(&text), "deploy/{file} lacks {text}");
        }
    }
}
