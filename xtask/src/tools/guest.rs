//! Downloads the kernels of the guest in which the end-to-end tests attach volumes. They are Debian packages, and are
//! not installed.

use super::apt::{Apt, Suite};
use crate::workspace;
use std::fs;
use std::path::Path;

/// The package that depends on the newest kernel for virtual machines.
const KERNEL: &str = "linux-image-cloud-amd64";
const BUSYBOX: &str = "busybox-static";
/// Besides the kernel of the system's release, some tests need one of at least this version.
const RECENT: (u32, u32) = (6, 12);
/// From this version on, the NFS client asks for delegations of directories.
const FOR_SHARES: (u32, u32) = (6, 19);

/// Downloads the packages that are missing.
pub(super) fn fetch() -> Result<(), String> {
    let dir = workspace::target().join("quoin-guest");
    fetch_into(&dir).map_err(|reason| {
        let (major, minor) = RECENT;
        format!(
            "the end-to-end tests need kernels with an NBD client for their guest: {reason}\n  \
             on systems without apt: put Debian's packages linux-image-*-cloud-amd64 (one of Linux \
             {major}.{minor} or newer, and any older one) and {BUSYBOX} for amd64 into {}",
            dir.display()
        )
    })
}

fn fetch_into(dir: &Path) -> Result<(), String> {
    let (names, any) = (names(dir), (0, 0));
    let has_busybox = names.iter().any(|name| name.starts_with(BUSYBOX));
    if has_busybox && has_kernel(&names, RECENT) {
        return Ok(());
    }
    fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    println!("downloading the guest's kernels into {}", dir.display());
    if !has_busybox || !has_kernel(&names, any) {
        let own = Apt::new(Suite::Release)?;
        // Ubuntu packs its kernels in another way, and tests should not depend on how it configures them.
        let release = if kernel(&own, KERNEL).is_ok() { own } else { own.for_debian()? };
        release.download(BUSYBOX, dir)?;
        release.download(&kernel(&release, KERNEL)?, dir)?;
    }
    if !has_kernel(&self::names(dir), RECENT) {
        let backports = Apt::new(Suite::Backports)?;
        backports.download(&kernel(&backports, KERNEL)?, dir)?;
    }
    Ok(())
}

/// Downloads the further kernel that the group `shares` needs, if it is missing.
pub(crate) fn fetch_for_shares() -> Result<(), String> {
    let dir = workspace::target().join("quoin-guest");
    if has_kernel(&names(&dir), FOR_SHARES) {
        return Ok(());
    }
    let apt = Apt::new(Suite::Newest)?;
    let image = kernel(&apt, &format!("{KERNEL}/trixie-backports"))?;
    // The files are in the first two. The last one shows that the download is complete.
    ["binary", "modules", "image"]
        .iter()
        .try_for_each(|part| apt.download(&image.replace("image", part), &dir))
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

/// Whether one of the packages is a kernel of at least this version.
fn has_kernel(names: &[String], at_least: (u32, u32)) -> bool {
    names.iter().filter_map(|name| version(name)).any(|version| version >= at_least)
}

/// The version in a name like `linux-image-6.1.0-…`.
fn version(name: &str) -> Option<(u32, u32)> {
    let mut numbers = name.strip_prefix("linux-image-")?.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

/// The name of the kernel's own package.
pub(super) fn kernel(apt: &Apt, newest: &str) -> Result<String, String> {
    let mut packages = apt.dependencies(newest)?.into_iter();
    packages.find(|name| version(name).is_some()).ok_or_else(|| format!("apt knows no package {newest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernels_are_recognized_by_their_packages() {
        let names =
            ["busybox-static_1.35.0-4_amd64.deb", "linux-image-6.1.0-1-cloud-amd64_6.1.1-1_amd64.deb"];
        let mut names = names.map(str::to_owned).to_vec();
        assert!(has_kernel(&names, (0, 0)) && !has_kernel(&names, RECENT));
        names.push("linux-image-6.12.9+deb12-cloud-amd64_6.12.9-1~bpo12+1_amd64.deb".to_owned());
        assert!(has_kernel(&names, RECENT) && !has_kernel(&names, (7, 0)));
        assert_eq!(version("linux-image-cloud-amd64"), None);
    }
}
