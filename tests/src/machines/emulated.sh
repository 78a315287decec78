#!/bin/sh
# Runs in the root of a new Debian system, and prepares it for emulated machines. Their names and addresses come from the
# kernel's command line.
set -eu

rm -f etc/hostname var/lib/dbus/machine-id
: >etc/machine-id
# As on a real server, the network goes down in the course of a shutdown.
cat >etc/network/interfaces <<'END'
auto eth0
iface eth0 inet manual
    pre-up udevadm wait --timeout=120 /sys/class/net/eth0
    up ip address add $(grep -o '192[0-9.]*/24' /proc/cmdline) dev eth0
    down ip address flush dev eth0
END

# Their network has no route to anywhere else.
chroot . passwd --quiet --delete root
printf '%s\n' 'PermitRootLogin yes' 'PermitEmptyPasswords yes' >etc/ssh/sshd_config.d/tests.conf

# These take long under emulation.
for unit in getty.target timers.target e2scrub_reap.service; do ln -sf /dev/null "etc/systemd/system/$unit"; done
rm -rf etc/postgresql/* var/lib/postgresql/*
