//! The target for `/etc/fstab`.

use quoin_input::fstab::{self, Entry};

/// Any text as the file, and after a zero byte any name for a new entry.
pub(crate) fn fstab(input: &[u8]) {
    let input = String::from_utf8_lossy(input);
    let (text, name) = input.split_once('\0').unwrap_or((&input, "mnt"));
    let entry = Entry {
        source: format!("quoin:{name}"),
        point: format!("/{name}").into(),
        filesystem: "quoin".to_owned(),
        options: format!("_netdev,{name}"),
        pass: 2,
    };
    let mut expected = fstab::parse(text);
    let count = expected.len();
    expected.retain(|other| other.point != entry.point);

    let added = fstab::with(text, &entry);
    let removed = fstab::without(&added, &entry.point);
    assert_eq!(fstab::parse(&removed), expected);
    if expected.len() == count {
        assert!(matches!(removed.strip_prefix(text), Some("" | "\n")), "other lines have changed");
    }
    expected.push(entry);
    assert_eq!(fstab::parse(&added), expected);
}
