//! What the tests need to run programs for arm64: the emulators, a C library, and a kernel with pages of 16 KiB.

use super::apt::{Apt, Suite};
use super::{fetch, guest, system};
use crate::architecture::Architecture;

/// Fetches what is missing. Each package gets a folder with its name.
pub(crate) fn provide() -> Result<(), String> {
    system::provide(system::FOR_TESTING_RELEASES, "testing a release")?;
    let dir = super::dir().join("arm64");
    // Installing the emulator would register it with the machine's kernel.
    for (package, architecture) in [
        ("qemu-user-static", Architecture::native()?),
        ("libc6", Architecture::Arm64),
        ("busybox-static", Architecture::Arm64),
    ] {
        fetch(&dir.join(package), |dir| {
            Apt::for_architecture(Suite::Release, architecture)?.extract(package, dir)
        })?;
    }
    fetch(&dir.join("linux"), |dir| {
        let apt = Apt::for_architecture(Suite::Backports, Architecture::Arm64)?;
        apt.extract(&guest::kernel(&apt, "linux-image-arm64-16k")?, dir)
    })
}
