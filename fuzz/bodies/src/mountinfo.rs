//! The target for the kernel's table of mounts. Users choose the names in it.

use quoin_input::mountinfo::Table;
use std::path::Path;

/// Any text as the table, and after a zero byte any name of a further mount.
pub(crate) fn mountinfo(input: &[u8]) {
    let input = String::from_utf8_lossy(input);
    let (text, name) = input.split_once('\0').unwrap_or((&input, "mnt"));
    // These are the characters that the kernel escapes in a path.
    let escape =
        |one: char| if " \t\n\\".contains(one) { format!("\\{:03o}", one as u8) } else { one.to_string() };
    let escaped = String::from_iter(name.chars().map(escape));
    let table = Table::parse(&format!("{text}\n7 1 43:0 / /{escaped} rw shared:1 - ext4 /dev/nbd0 rw\n"));

    let point = format!("/{name}");
    let added = table.at(Path::new(&point)).expect("a name hides its mount");
    assert!(
        added.id == 7 && added.is_on("43:0") && added.filesystem == "ext4" && !added.has_stopped_writing()
    );
    for mount in table.iter() {
        assert!(table.below(&mount.point).is_some());
        assert_eq!(table.is_same_place(mount, added), table.is_same_place(added, mount));
        table.origin(&mount.point.join(name));
    }
}
