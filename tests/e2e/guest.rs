//! The guest itself: the kernel that `cargo xtask tools` provides boots.

use crate::PATIENCE;
use quoin_e2e::guest::{Guest, RECENT};

#[test]
fn a_guest_has_the_kernel_that_a_test_asks_for() {
    let mut guest = Guest::boot_with(RECENT, "insmod /modules/nbd.ko; echo KERNEL $(uname -r)");
    let release = guest.line("KERNEL", PATIENCE);
    let mut numbers = release.split('.').map(|number| number.parse::<u32>().unwrap_or(0));
    assert!((numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) >= RECENT, "{release}");
    guest.finish(PATIENCE);
}

#[test]
fn a_progress_line_that_is_left_unfinished_does_not_hide_the_next_line_from_the_test() {
    let mut guest = Guest::boot("printf 'restoring (2s)' >&2; echo NEXT line");
    assert_eq!(guest.line("NEXT", PATIENCE), "line");
    guest.finish(PATIENCE);
}
