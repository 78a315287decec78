//! What gives the guest a whole Debian system as its root. No service runs in it, not even systemd, which would take
//! long under emulation.

use crate::command::target;
use std::net::SocketAddr;
use std::process::Command;

/// Loaded on demand.
pub(super) const MODULES: [&str; 7] =
    ["virtio_blk", "dm-mod", "loop", "nfsv4", "veth", "nft_chain_nat", "nft_masq"];

/// The part of `/init` that moves to the disk, and continues there with `/main`.
pub(super) const SWITCH: &str = r"
echo 0 >/proc/sys/kernel/randomize_va_space # or the emulator translates a program anew at every start
insmod /modules/virtio_blk.ko; mount -t ext4 -o noatime,noinit_itable /dev/vda /mnt
mkdir -p /mnt/lib/modules /run/lock /dev/shm; mount -t tmpfs shm /dev/shm; ln -s /proc/self/fd /dev/fd
ln -s fd/0 /dev/stdin; ln -s fd/1 /dev/stdout; ln -s fd/2 /dev/stderr
cp -r /modules /mnt/lib/modules/$(uname -r); chroot /mnt depmod 2>/dev/null
cp /main /script /mnt; cp /bin/busybox /usr/bin/quoin /mnt/usr/bin
for dir in dev proc sys run tmp; do mount -o move /$dir /mnt/$dir; done
exec switch_root /mnt /bin/sh /main
";

/// One end of a cable between two guests, which is their `eth1`. Its frames travel as UDP on this machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cable {
    /// The address of this end.
    pub near: SocketAddr,
    /// The address of the other end.
    pub far: SocketAddr,
}

pub(super) fn add_devices(qemu: &mut Command, cable: Option<Cable>) {
    let image = target().join("quoin-tools/debian-guest/root.ext4");
    assert!(image.exists(), "{} is missing: `cargo xtask tools` builds it", image.display());
    qemu.arg("-drive").arg(format!("file={},format=raw,if=none,id=root,snapshot=on", image.display()));
    qemu.args(["-device", "virtio-blk-pci,drive=root,vectors=0"]);
    if let Some(Cable { near, far }) = cable {
        let [high, low] = near.port().to_be_bytes();
        let mac = format!("52:54:00:00:{high:02x}:{low:02x}");
        qemu.arg("-netdev").arg(format!("socket,id=n1,localaddr={near},udp={far}"));
        qemu.arg("-device").arg(format!("virtio-net-pci,netdev=n1,mac={mac},romfile=,vectors=0"));
    }
}
