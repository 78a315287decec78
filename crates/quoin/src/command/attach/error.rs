//! Errors of attaching and mounting, with hints for the user.

use crate::failure::Failure;
use quoin_attach::Error;
use quoin_nbd::client::OpenError;

/// Converts an error to one for the user, with a hint.
pub(crate) fn failure(error: &Error) -> Failure {
    let failed = Failure::failed(error.to_string());
    match error {
        Error::NoModule => failed.hint("load it with `modprobe nbd`; on some systems it is in a package of its own"),
        Error::NotPermitted => failed.hint("run it as root, for example with sudo"),
        Error::OldKernel => failed.hint("use Linux 5.14 or newer"),
        Error::NoGateway { .. } => Failure::unavailable(error.to_string())
            .hint("start a gateway on this machine, or name one with --gateway HOST:PORT"),
        Error::Open { volume, error: reason, .. } => match reason {
            OpenError::Unknown(_) if volume.contains('@') => Failure::not_found(format!("snapshot {volume} does not exist"))
                .hint("`quoin snapshot list` shows the snapshots that exist"),
            // The gateway's message has its own hint.
            OpenError::Refused(_) if volume.contains('@') => failed,
            OpenError::Unknown(_) => Failure::not_found(format!("volume {volume} does not exist"))
                .hint("`quoin volume list` shows the volumes that exist"),
            OpenError::Refused(_) | OpenError::Elsewhere { .. } => failed.hint(format!(
                "`quoin volume show {volume}` shows where it is attached; detach it there first"
            )),
            OpenError::Unavailable(_) => {
                Failure::unavailable(error.to_string()).hint("`quoin status` shows what is missing")
            }
            OpenError::Protocol(_) => failed.hint("--gateway is the address where a Quoin gateway serves NBD"),
        },
        Error::Interrupted(volume) => failed.hint(format!(
            "run `quoin detach --force {volume}`, which discards unwritten data, and attach it again"
        )),
        Error::Unconfirmed { .. } => Failure::unavailable(error.to_string())
            .hint("start a Quoin gateway at that address; until then, requests wait"),
        Error::OneConnectionOnly => failed.hint("attach it with --connections 1"),
        Error::DeviceInUse(_) => failed.hint("without --device, a free one is used"),
        Error::NoDevice(_) => {
            Failure::not_found(error.to_string()).hint("without --device, a free one is used")
        }
        Error::AttachedHere { volume, .. } => {
            failed.hint(format!("`quoin devices` shows it; `quoin detach {volume}` detaches it"))
        }
        Error::OtherDevice { volume, .. } => {
            failed.hint(format!("omit --device, or run `quoin detach {volume}` first"))
        }
        Error::Busy(device) => failed.hint(format!(
            "unmount it first (`quoin umount {device}`), stop what has it open (`fuser -v {device}`), or run `quoin detach --force`, which discards unwritten data"
        )),
        Error::Unattended(_) => Failure::unavailable(error.to_string()).hint(
            "`quoin attach VOLUME` takes it over; `quoin detach --force` removes it and discards unwritten data",
        ),
        Error::NoLink(_) => failed.hint(
            "rename it: no part of its name may be empty, `.` or `..`, and `a` and `a/b` cannot both have a link",
        ),
        Error::Stuck(..) => failed.hint("it is detached as soon as no program has it open"),
        Error::Kernel { .. } => failed.hint("`dmesg` shows the kernel's messages"),
        Error::MountInUse(_) => failed.hint("a program still uses it: `fuser -m` or `lsof` shows which"),
        Error::NoProgram { .. } => failed.hint("it is in the package util-linux, e2fsprogs (ext4) or xfsprogs (XFS)"),
        Error::Program { .. } | Error::Io { .. } => failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Kind;
    use quoin_attach::device::Device;

    #[test]
    fn errors_that_scripts_tell_apart_have_kinds_of_their_own() {
        let open = |error| Error::Open { address: "a:1".into(), volume: "v".into(), error };
        for (error, kind) in [
            (Error::NoModule, Kind::Failed),
            (open(OpenError::Unknown("x".into())), Kind::NotFound),
            (open(OpenError::Refused("x".into())), Kind::Failed),
            (open(OpenError::Unavailable("x".into())), Kind::Unavailable),
            (Error::Unattended(Device(0)), Kind::Unavailable),
            (Error::NoDevice(Device(0)), Kind::NotFound),
            (Error::Interrupted("v".into()), Kind::Failed),
            (Error::Unconfirmed { address: "a:1".into(), volume: "v".into() }, Kind::Unavailable),
        ] {
            let failure = failure(&error);
            assert_eq!(failure.kind, kind, "{error}");
            assert!(failure.hint.is_some(), "{error}");
        }
        let no_module = failure(&Error::NoModule);
        assert!(no_module.hint.unwrap().contains("modprobe nbd"));
    }
}
