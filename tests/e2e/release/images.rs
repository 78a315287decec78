//! The images, as skopeo reads them.

use super::{VERSION, emulator, file};
use crate::PATIENCE;
use quoin_e2e::files::entries;
use quoin_e2e::manual::shell;
use quoin_e2e::{program, run};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The main image, and that for shares.
pub(super) fn archives() -> [PathBuf; 2] {
    [file(&format!("quoin-{VERSION}.tar")), file("quoin-nfs-")]
}

fn copy(archive: &Path, arguments: &[&str]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let places = [format!("oci-archive:{}", archive.display()), format!("dir:{}", dir.path().display())];
    run(program("skopeo", arguments).args(places), PATIENCE).ok();
    dir
}

/// The files that a node of this architecture gets.
pub(super) fn unpack(archive: &Path, architecture: &str) -> TempDir {
    let (blobs, root) =
        (copy(archive, &["--override-arch", architecture, "copy"]), tempfile::tempdir().unwrap());
    let manifest: Value =
        serde_json::from_slice(&fs::read(blobs.path().join("manifest.json")).unwrap()).unwrap();
    let layer = manifest["layers"][0]["digest"].as_str().unwrap().trim_start_matches("sha256:");
    run(program("tar", &["-xf"]).arg(blobs.path().join(layer)).current_dir(&root), PATIENCE).ok();
    root
}

#[test]
fn the_chart_names_the_digests_that_a_copy_of_the_images_has() {
    let values =
        run(program("tar", &["-xOf"]).arg(file(".tgz")).arg("quoin/values.yaml"), PATIENCE).ok().stdout;
    for archive in archives() {
        let copy = copy(&archive, &["copy", "--all", "--preserve-digests"]);
        let digest = shell(copy.path(), "skopeo manifest-digest manifest.json", PATIENCE).ok().stdout;
        assert!(digest.starts_with("sha256:") && values.contains(digest.trim()), "{digest}");
    }
}

#[test]
fn every_program_starts_on_both_architectures() {
    // The loader resolves all symbols first, and then says that it starts the program. Not all programs know the flag.
    let native = ["LD_BIND_NOW=1", "LD_DEBUG=files", "chroot", "."].as_slice();
    let emulated =
        ["chroot", ".", "/qemu", "-cpu", "cortex-a72", "-E", "LD_BIND_NOW=1,LD_DEBUG=files"].as_slice();
    for archive in archives() {
        for (architecture, prefix) in [("amd64", native), ("arm64", emulated)] {
            let root = unpack(&archive, architecture);
            fs::copy(emulator(), root.path().join("qemu")).unwrap();
            let files = entries(&root.path().join("usr/bin"))
                .filter(|file| !fs::read(file).unwrap().starts_with(b"#!"));
            let programs =
                Vec::from_iter(files.map(|file| format!("/usr/bin/{}", file.file_name().unwrap().display())));
            assert!(programs.len() > 10, "{programs:?}");
            for path in programs {
                let ran = run(program("env", prefix).args([&path, "--version"]).current_dir(&root), PATIENCE);
                let has_started = ran.stderr.contains(&format!("transferring control: {path}"));
                assert!(has_started && ran.code.is_some(), "{architecture}: {ran:?}");
            }
        }
    }
}
