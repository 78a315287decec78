#!/usr/bin/env bash
# The compiler of the workspace's own crates in `cargo xtask test`. It is Clippy, so that the lints need no build of
# their own. It also sets an option for single targets, which cargo's profiles can only set for whole crates.
# It needs bash, because dash drops variables with a hyphen in their name, such as CARGO_BIN_EXE_quoin-sim.

# Whether this is the integration test of a crate whose tests spend much of their time in their own code. Cargo sets
# CARGO_TARGET_TMPDIR only for integration tests and benchmarks.
is_long_test() {
    case $CARGO_PKG_NAME in
        quoin-cluster-manager | quoin-e2e | quoin-fuzz-bodies | quoin-gateway | quoin-replication | quoin-store)
            test -n "$CARGO_TARGET_TMPDIR" ;;
        *) false ;;
    esac
}

case " $* " in
    # For most test programs, optimizing takes much longer than running them.
    *" --test "*) is_long_test || set -- "$@" -C opt-level=0 ;;
esac
exec clippy-driver "$@"
