//! Makes the disk slow for each storage node, with a control group of its own. This needs root.

use quoin_e2e::Dev;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The bandwidth of a basic cloud disk, and roughly that of a hard disk.
const BYTES_PER_SECOND: u64 = 125_000_000;
const ROOT_V1: &str = "/sys/fs/cgroup/blkio";
const ROOT_V2: &str = "/sys/fs/cgroup";

/// The control groups. Dropping this lifts the limits and removes the groups.
pub(crate) struct SlowDisks {
    root: &'static Path,
    groups: Vec<(PathBuf, u32)>,
}

impl SlowDisks {
    /// Allows each of the three storage nodes this many writes a second, and as many reads.
    pub(crate) fn limit(dev: &Dev, iops: u32) -> Result<Self, String> {
        let (device, is_v1) = (whole_disk(&dev.dir())?, Path::new(ROOT_V1).exists());
        let mut this = Self { root: Path::new(if is_v1 { ROOT_V1 } else { ROOT_V2 }), groups: Vec::new() };
        for node in 1..=3 {
            let pid = dev.pid(&format!("storage-node-{node}")).ok_or("a storage node has ended")?;
            let group = this.root.join(format!("quoin-bench-{pid}"));
            fs::create_dir(&group).map_err(failed(&group))?;
            this.groups.push((group.clone(), pid));
            let set = |name: &str, value: String| {
                let file = group.join(name);
                fs::write(&file, value).map_err(failed(&file))
            };
            for way in ["read", "write"] {
                for (what, limit) in [("iops", u64::from(iops)), ("bps", BYTES_PER_SECOND)] {
                    let (name, value) = match is_v1 {
                        true => (format!("blkio.throttle.{way}_{what}_device"), format!("{device} {limit}")),
                        false => ("io.max".to_owned(), format!("{device} {}{what}={limit}", &way[..1])),
                    };
                    set(&name, value)?;
                }
            }
            set("cgroup.procs", pid.to_string())?;
        }
        Ok(this)
    }
}

impl Drop for SlowDisks {
    fn drop(&mut self) {
        for (group, pid) in &self.groups {
            // This fails if the process has ended, but then the group is empty anyway.
            let _ = fs::write(self.root.join("cgroup.procs"), pid.to_string());
            if let Err(error) = fs::remove_dir(group) {
                eprintln!("cannot remove {}: {error}", group.display());
            }
        }
    }
}

/// The numbers of the disk that holds a directory. Partitions cannot be limited by themselves.
fn whole_disk(dir: &Path) -> Result<String, String> {
    let device = fs::metadata(dir).map_err(failed(dir))?.dev();
    let own =
        PathBuf::from(format!("/sys/dev/block/{}:{}", rustix::fs::major(device), rustix::fs::minor(device)));
    let file = own.join(if own.join("partition").exists() { "../dev" } else { "dev" });
    Ok(fs::read_to_string(&file).map_err(failed(&file))?.trim().to_owned())
}

fn failed(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("--iops needs root, and TMPDIR on a block device: {}: {error}", path.display())
}
