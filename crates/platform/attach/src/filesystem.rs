//! Finds out what is on a device, and decides whether to mount or format it. Nothing that contains data is ever
//! formatted.
//!
//! `blkid` inspects the device, and [`Tools`](crate::Tools) carries out the decision.

use crate::Error;
use std::fmt;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::str::FromStr;

/// How much of a device's beginning and end must be zero for it to count as empty. Everything that `blkid` can
/// recognize has something there.
const LOOKED_AT_BYTES: u64 = 4 << 20;
/// Below this, `mkfs.ext4` chooses blocks of 1 KiB, which leave more room and mount everywhere.
const SMALL_BYTES: u64 = 512 << 20;
/// The defaults of e2fsprogs 1.46, and nothing else. Its `e2fsck` refuses what later versions have added.
const EXT4_FEATURES: &str = "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,sparse_super,\
                             large_file,huge_file,dir_nlink,extra_isize,metadata_csum";
/// What later versions of xfsprogs turn on, and Linux 5.14 cannot mount. Each version refuses the names that it does not know.
const XFS_NEWER: [(&str, &str); 3] = [("-i", "nrext64=0"), ("-i", "exchange=0"), ("-n", "parent=0")];

/// A filesystem that can be created.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// ext4.
    Ext4,
    /// XFS.
    Xfs,
}

impl Kind {
    /// The command that creates it on a device without data, so that nothing need be discarded. Its blocks must not
    /// follow this machine's pages, nor its features this machine's tools, or other machines could not use it.
    pub(crate) fn format(self, device: &Path, force: bool) -> Command {
        let bytes = File::open(device).and_then(|mut file| io::Seek::seek(&mut file, io::SeekFrom::End(0)));
        let (program, forced, arguments): (_, _, &[&str]) = match self {
            Kind::Ext4 if bytes.is_ok_and(|bytes| bytes < SMALL_BYTES) => {
                ("mkfs.ext4", "-F", &["-q", "-E", "nodiscard"])
            }
            Kind::Ext4 => ("mkfs.ext4", "-F", &["-q", "-b", "4096", "-E", "nodiscard"]),
            // With sectors as large as a block, the log is written in whole blocks.
            Kind::Xfs => ("mkfs.xfs", "-f", &["-q", "-K", "-b", "size=4096", "-s", "size=4096"]),
        };
        let mut command = system(program);
        match self {
            Kind::Ext4 => command.args(["-O", EXT4_FEATURES]),
            Kind::Xfs => {
                let usage = system(program).output().map(|ran| ran.stderr).unwrap_or_default();
                command.args(without_newer_xfs_features(&String::from_utf8_lossy(&usage)))
            }
        };
        command.args(arguments).args(force.then_some(forced)).arg(device);
        command
    }
}

/// The options for a `mkfs.xfs` with this usage message.
fn without_newer_xfs_features(usage: &str) -> Vec<&'static str> {
    XFS_NEWER.into_iter().filter(|(_, off)| usage.contains(off)).flat_map(<[_; 2]>::from).collect()
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Ext4 => "ext4",
            Kind::Xfs => "xfs",
        })
    }
}

/// The text is not the name of a filesystem that can be created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the filesystem must be `ext4` or `xfs`")]
pub struct KindError;

impl FromStr for Kind {
    type Err = KindError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "ext4" => Ok(Kind::Ext4),
            "xfs" => Ok(Kind::Xfs),
            _ => Err(KindError),
        }
    }
}

/// The contents of a device.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Content {
    /// Nothing: zeros at both ends.
    Empty,
    /// A filesystem.
    Filesystem(String),
    /// Something recognized that cannot be mounted: a partition table, an encrypted volume, a part of an array.
    Other(String),
    /// Data of an unknown kind.
    Unknown,
}

/// What to do with a device.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Plan {
    /// Mount the filesystem that is there.
    Mount(String),
    /// Create a filesystem, then mount it.
    Format(Kind),
}

/// The device cannot be mounted as requested.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// It has another filesystem.
    #[error("it contains {found}, not {wanted}")]
    OtherKind {
        /// The filesystem that is there.
        found: String,
        /// The requested one.
        wanted: Kind,
    },
    /// It contains something that cannot be mounted.
    #[error("it contains {0}, which cannot be mounted directly")]
    NotMountable(String),
    /// It contains unknown data.
    #[error("it contains data, but no known filesystem")]
    Unknown,
    /// It is empty and read-only, so no filesystem can be created.
    #[error("it is empty, and read-only")]
    EmptyReadOnly,
}

/// Decides what to do with a device that has this content.
///
/// # Errors
///
/// A [`Refusal`] if anything could be lost.
pub fn plan(content: &Content, wanted: Option<Kind>, read_only: bool) -> Result<Plan, Refusal> {
    match (content, wanted) {
        (Content::Empty, _) if read_only => Err(Refusal::EmptyReadOnly),
        (Content::Empty, wanted) => Ok(Plan::Format(wanted.unwrap_or(Kind::Ext4))),
        (Content::Filesystem(found), Some(wanted)) if *found != wanted.to_string() => {
            Err(Refusal::OtherKind { found: found.clone(), wanted })
        }
        (Content::Filesystem(found), _) => Ok(Plan::Mount(found.clone())),
        (Content::Other(found), _) => Err(Refusal::NotMountable(found.clone())),
        (Content::Unknown, _) => Err(Refusal::Unknown),
    }
}

/// Finds out what is on a device.
///
/// # Errors
///
/// The device cannot be read, `blkid` cannot be run, or its answer is unclear.
pub fn look(device: &Path) -> Result<Content, Error> {
    let action = format!("probe {}", device.display());
    let output = system("blkid").args(["-p", "-o", "export"]).arg(device).output();
    let output = output.map_err(Error::program("blkid", &action))?;
    match output.status.code() {
        // With 2, `blkid` has recognized nothing. With 0, it may have found only a partition's own entry in its table.
        Some(0 | 2) => match named(&String::from_utf8_lossy(&output.stdout)) {
            Content::Unknown if is_zero_at_both_ends(device).map_err(Error::io(&action))? => {
                Ok(Content::Empty)
            }
            content => Ok(content),
        },
        _ => {
            let reason = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            Err(Error::Program { action, program: "blkid".to_owned(), output: reason, status: output.status })
        }
    }
}

/// Parses the output of `blkid -o export`: `KEY=VALUE` lines.
fn named(text: &str) -> Content {
    let value = |wanted: &str| {
        let mut pairs = text.lines().filter_map(|line| line.split_once('='));
        pairs.find_map(|(key, value)| (key == wanted).then(|| value.to_owned()))
    };
    match (value("USAGE").as_deref(), value("TYPE"), value("PTTYPE")) {
        (Some("filesystem"), Some(kind), _) => Content::Filesystem(kind),
        (_, Some(kind), _) => Content::Other(kind),
        (_, None, Some(table)) => Content::Other(format!("a partition table ({table})")),
        _ => Content::Unknown,
    }
}

fn is_zero_at_both_ends(device: &Path) -> io::Result<bool> {
    let file = File::open(device)?;
    let size = io::Seek::seek(&mut &file, io::SeekFrom::End(0))?;
    let length = LOOKED_AT_BYTES.min(size);
    let zeros = vec![0; usize::try_from(length).expect("a few MiB")];
    let mut bytes = zeros.clone();
    for at in [0, size - length] {
        file.read_exact_at(&mut bytes, at)?;
        if bytes != zeros {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A system program. It is found even if only root has its directory in PATH.
pub fn system(program: &str) -> Command {
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = Command::new(program);
    command.env("PATH", format!("{path}:/usr/sbin:/sbin:/usr/bin:/bin"));
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_contains_data_is_formatted() {
        let filesystem = |name: &str| Content::Filesystem(name.to_owned());
        assert_eq!(plan(&Content::Empty, None, false), Ok(Plan::Format(Kind::Ext4)));
        assert_eq!(plan(&Content::Empty, Some(Kind::Xfs), false), Ok(Plan::Format(Kind::Xfs)));
        assert_eq!(plan(&Content::Empty, None, true), Err(Refusal::EmptyReadOnly));
        assert_eq!(plan(&filesystem("xfs"), None, false), Ok(Plan::Mount("xfs".into())));
        assert_eq!(plan(&filesystem("btrfs"), None, false), Ok(Plan::Mount("btrfs".into())));
        assert_eq!(plan(&filesystem("xfs"), Some(Kind::Xfs), true), Ok(Plan::Mount("xfs".into())));
        for (content, wanted) in [
            (filesystem("xfs"), Some(Kind::Ext4)),
            (Content::Other("LVM2_member".into()), None),
            (Content::Other("LVM2_member".into()), Some(Kind::Ext4)),
            (Content::Unknown, None),
            (Content::Unknown, Some(Kind::Xfs)),
        ] {
            assert!(plan(&content, wanted, false).is_err(), "{content:?} {wanted:?}");
        }
    }

    #[test]
    fn parses_the_output_of_blkid() {
        assert_eq!(
            named("DEVNAME=/dev/nbd0\nUUID=1\nBLOCK_SIZE=4096\nTYPE=ext4\nUSAGE=filesystem\n"),
            Content::Filesystem("ext4".into())
        );
        assert_eq!(named("TYPE=crypto_LUKS\nUSAGE=crypto\n"), Content::Other("crypto_LUKS".into()));
        assert_eq!(named("PTTYPE=gpt\n"), Content::Other("a partition table (gpt)".into()));
        assert_eq!(named("AMBIVALENT=1\n"), Content::Unknown);
    }

    #[test]
    fn a_new_filesystem_has_no_feature_that_older_machines_lack() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, config) = (dir.path().join("disk"), dir.path().join("mke2fs.conf"));
        std::fs::write(
            &config,
            "[fs_types]\next4 = {\nfeatures = extent,orphan_file,has_journal,metadata_csum_seed\n}\n",
        )
        .unwrap();
        File::create(&disk).unwrap().set_len(1 << 30).unwrap();
        assert!(Kind::Ext4.format(&disk, false).env("MKE2FS_CONFIG", &config).status().unwrap().success());
        let described =
            String::from_utf8(system("dumpe2fs").arg("-h").arg(&disk).output().unwrap().stdout).unwrap();
        let features = described.lines().find_map(|line| line.strip_prefix("Filesystem features:")).unwrap();
        assert_eq!(format!("none,{}", Vec::from_iter(features.split_whitespace()).join(",")), EXT4_FEATURES);

        // The header of XFS lists the features that a kernel must know. Linux 5.14 knows the first five.
        assert!(Kind::Xfs.format(&disk, true).status().unwrap().success());
        let mut needed = [0; 4];
        File::open(&disk).unwrap().read_exact_at(&mut needed, 216).unwrap();
        assert!((1..1 << 5).contains(&u32::from_be_bytes(needed)), "{needed:?}");
        let options = without_newer_xfs_features("[-i sparse=0|1,nrext64=0|1] [-n ftype=0|1,parent=0|1]");
        assert_eq!(options, ["-i", "nrext64=0", "-n", "parent=0"]);
    }

    #[test]
    fn finds_out_what_is_on_a_device() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(64 << 20).unwrap();
        assert_eq!(look(file.path()).unwrap(), Content::Empty);
        file.as_file().write_all_at(b"x", (64 << 20) - 1).unwrap();
        assert_eq!(look(file.path()).unwrap(), Content::Unknown);
        file.as_file().write_all_at(b"\0", (64 << 20) - 1).unwrap();
        let made = Kind::Ext4.format(file.path(), false).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        assert_eq!(look(file.path()).unwrap(), Content::Filesystem("ext4".into()));
        assert!(look(Path::new("/nonexistent")).is_err());
    }
}
