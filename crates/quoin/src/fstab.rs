//! Reads `/etc/fstab`, and adds and removes single lines. All other lines stay as they are.

use crate::failure::Failure;
use crate::files::{self, cannot};
use quoin_attach::mounts::unescaped;
use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};

pub(crate) const PATH: &str = "/etc/fstab";

/// One line, as fstab(5) describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    pub(crate) source: String,
    pub(crate) point: PathBuf,
    pub(crate) filesystem: String,
    pub(crate) options: String,
    /// When it is checked at boot; 0 for never.
    pub(crate) pass: u8,
}

impl Entry {
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split_ascii_whitespace().map(unescaped);
        Some(Self {
            source: fields.next().filter(|source| !source.starts_with('#'))?,
            point: fields.next()?.into(),
            filesystem: fields.next().unwrap_or_default(),
            options: fields.next().unwrap_or_default(),
            pass: fields.nth(1).and_then(|pass| pass.parse().ok()).unwrap_or(0),
        })
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for field in [&self.source, &*self.point.to_string_lossy(), &self.filesystem, &self.options] {
            for character in field.chars() {
                match character == '\\' || character == ' ' || character.is_ascii_control() {
                    true => write!(f, "\\{:03o}", u32::from(character))?,
                    false => write!(f, "{character}")?,
                }
            }
            f.write_str(" ")?;
        }
        write!(f, "0 {}", self.pass)
    }
}

pub(crate) fn entries() -> Result<Vec<Entry>, Failure> {
    Ok(parse(&text()?))
}

pub(crate) fn parse(text: &str) -> Vec<Entry> {
    text.lines().filter_map(Entry::parse).collect()
}

/// What is mounted on a directory.
pub(crate) fn at(point: &Path) -> Result<Option<Entry>, Failure> {
    Ok(entries()?.into_iter().find(|entry| entry.point == point))
}

/// Adds an entry, in place of any other for its directory.
pub(crate) fn add(entry: &Entry) -> Result<(), Failure> {
    edit(|text| with(text, entry))
}

pub(crate) fn remove(point: &Path) -> Result<(), Failure> {
    edit(|text| without(text, point))
}

fn text() -> Result<String, Failure> {
    Ok(files::read(Path::new(PATH))?.unwrap_or_default())
}

fn edit(change: impl FnOnce(&str) -> String) -> Result<(), Failure> {
    // Two commands at once must not lose a line. The file itself is replaced, so its directory has the lock.
    let directory = Path::new("/etc");
    let _lock = File::open(directory)
        .and_then(|file| file.lock().map(|()| file))
        .map_err(cannot("lock", directory))?;
    files::replace(Path::new(PATH), &change(&text()?))
}

fn with(text: &str, entry: &Entry) -> String {
    let others = without(text, &entry.point);
    let end = if others.is_empty() || others.ends_with('\n') { "" } else { "\n" };
    format!("{others}{end}{entry}\n")
}

fn without(text: &str, point: &Path) -> String {
    text.split_inclusive('\n')
        .filter(|line| Entry::parse(line).is_none_or(|entry| entry.point != point))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_comes_and_goes_without_touching_the_others() {
        let others = "#old /mnt/a\\040b\r\nUUID=1 /mnt/a xfs defaults\nUUID=2\t/\text4 defaults 0 1";
        let entry = Entry {
            source: "/my disks\\a".into(),
            point: "/mnt/a b\nc".into(),
            filesystem: "none".into(),
            options: "bind".into(),
            pass: 0,
        };
        let added = with(others, &entry);
        assert_eq!(added, format!("{others}\n/my\\040disks\\134a /mnt/a\\040b\\012c none bind 0 0\n"));
        assert_eq!(added.lines().last().and_then(Entry::parse).as_ref(), Some(&entry));
        assert_eq!(with(&added, &entry), added);
        assert_eq!(without(&added, Path::new("/mnt/a b\nc/")), format!("{others}\n"));
    }
}
