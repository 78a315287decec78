//! The files of a release, which the groups `release-files` and `release-emulated` of `cargo xtask test` build first.

mod images;
mod large_pages;
mod mixed;
mod rpm;

use crate::PATIENCE;
use quoin_e2e::files::{entries, find};
use quoin_e2e::manual::shell;
use quoin_e2e::target;
use std::path::PathBuf;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const VOLUME: &str = "'nbd+unix:///db?socket=/run/quoin/nbd.sock'";
const DATA: &str = "seq 2000000 | head -c 8M";

fn trial() -> PathBuf {
    target().join("release-trial")
}

fn emulator() -> PathBuf {
    target().join("quoin-tools/arm64/qemu-user-static/usr/bin/qemu-aarch64-static")
}

/// The release's file with this in its name.
fn file(part: &str) -> PathBuf {
    find(&trial().join("dist"), |name| name.contains(part))
        .unwrap_or_else(|| panic!("the release has no *{part}*"))
}

#[test]
fn every_file_has_a_checksum_and_every_package_the_program_for_its_architecture() {
    let (dist, dir) = (trial().join("dist"), tempfile::tempdir().unwrap());
    let checked = shell(&dist, "sha256sum --check SHA256SUMS", PATIENCE).ok().stdout;
    assert_eq!((checked.lines().count(), entries(&dist).count()), (13, 14), "{checked}");
    std::os::unix::fs::symlink(dist, dir.path().join("dist")).unwrap();
    for (debian, machine, elf) in [("amd64", "x86_64", "X86-64"), ("arm64", "aarch64", "AArch64")] {
        let script = format!(
            "tar -xOf dist/*-{machine}-linux.tar.gz --wildcards '*/bin/quoin' >program
             readelf --file-header program | grep {elf}
             readelf --wide --symbols program | grep --count quoin_replication
             test $(dpkg-deb --field dist/*_{debian}.deb Architecture) = {debian}
             dpkg-deb --fsys-tarfile dist/*_{debian}.deb | tar -xO ./usr/bin/quoin | cmp - program
             rpm2archive --nocompression - <dist/quoin-{VERSION}-1.{machine}.rpm | tar -xO ./usr/bin/quoin | cmp - program
             test $(rpm --dbpath $PWD -qp --queryformat '%{{ARCH}}' dist/*.{machine}.rpm) = {machine}"
        );
        shell(dir.path(), &script, PATIENCE).ok();
    }
}
