#!/bin/sh
# Builds the packages in another system, with this machine's toolchain and downloads, and then again without dpkg-deb.
# It needs a mount namespace of its own.
set -eu
system=$1 toolchain=$2 target=$3

share() {
    mkdir -p "$system$2"
    mount --rbind "$1" "$system$2"
}
share /dev /dev
share /proc /proc
share "$PWD" /src
share "$toolchain" /rust
share "${CARGO_HOME:-$HOME/.cargo}" /cargo
share "$target/quoin-tools/zig" /build/quoin-tools/zig
# xtask finds its build directory by this file, which cargo only writes into a new one.
cp "$target/CACHEDIR.TAG" "$system/build"

# The symbols that the program needs come from the C headers, so optimizing would only cost time.
package() {
    chroot "$system" env --ignore-environment --chdir=/src PATH=/rust/bin:/usr/bin CARGO_HOME=/cargo CARGO_NET_OFFLINE=true \
        CARGO_TARGET_DIR=/build CARGO_PROFILE_DIST_OPT_LEVEL=0 CARGO_PROFILE_DIST_LTO=off cargo xtask package
}
cd "$system"
package
ls build/package/quoin_*.deb build/package/*.rpm
# This machine's C library is the older one.
build/package/quoin --version

mount --bind /dev/null usr/bin/dpkg-deb
said=$(package)
echo "$said" | grep 'the Debian package is left out'
ls build/package/*.tar.gz build/package/*.rpm
