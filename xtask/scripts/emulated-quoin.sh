#!/bin/sh
# In target/release-trial, this runs the program for arm64 on the core of a Raspberry Pi 4. The program starts copies of
# itself, so the emulator is registered with the kernel, though only for a new user namespace.
set -eu
here=${0%/*}
tools=$here/../quoin-tools/arm64
export QEMU_CPU=cortex-a72 QEMU_LD_PREFIX="$tools/libc6"
# An ELF file has the number of its architecture at byte 18.
rule=":arm64:M:18:\\xb7\\x00::$tools/qemu-user-static/usr/bin/qemu-aarch64-static:"
# shellcheck disable=SC2016
exec unshare --map-root-user --mount sh -ec '
    mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
    printf %s "$0" >/proc/sys/fs/binfmt_misc/register
    exec "$@"' "$rule" "$here/arm64/quoin" "$@"
