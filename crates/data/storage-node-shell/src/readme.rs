//! Tells whoever finds a disk how to get the data out.

use quoin_disk::draft::{self, Options};
use std::path::Path;

const NAME: &str = "README.txt";
const TEXT: &str = include_str!("readme.txt");

/// Writes the file, unless it is up to date. The disk works without it, even on a full filesystem.
pub(super) fn write(dir: &Path) {
    let path = dir.join(NAME);
    if quoin_input::read_text(&path).is_ok_and(|text| *text == TEXT) {
        return;
    }
    if let Err(error) =
        draft::write(&path, TEXT.as_bytes(), Options { may_replace: true, ..Options::PRIVATE })
    {
        tracing::warn!(%error, "cannot write {NAME}");
    }
}
