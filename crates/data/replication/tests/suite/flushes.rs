//! When voters are asked to sync a write that nobody has flushed yet.

use crate::support::{Sent, position, report, running, write_zeros};

/// Sends a write for each `w` and a flush for each `f`. Returns them, with a `W` for each write that came with a sync.
fn synced_early(requests: &str) -> String {
    let links = &mut Sent::default();
    let mut segment = running(links, 1, &report(&[], 0), 1 << 20);
    let mut seq = 0;
    let mut flushes = 0;
    let send = |(token, request): (u64, char)| {
        if request == 'f' {
            flushes += 1;
            segment.note_flushes(flushes);
            return request;
        }
        (seq, links.syncs) = (seq + 1, 0);
        write_zeros(&mut segment, links, token);
        let is_synced = links.syncs == 3;
        (0..3).for_each(|replica| position(&mut segment, links, replica, seq, seq));
        if is_synced { 'W' } else { 'w' }
    };
    (0..).zip(requests.chars()).map(send).collect()
}

#[test]
fn writes_are_synced_at_once_while_each_is_flushed() {
    for expected in ["wfwfwfwfWfWffWf", "wfwfwfwfWwwfwfwfwfWf", "wwfwwfwwfwwfwwfwwf", "ffffffwfwf"] {
        assert_eq!(synced_early(&expected.to_lowercase()), expected);
    }
}
