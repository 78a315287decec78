//! The text of `/etc/fstab`. The commands read and replace the file.

use std::fmt;
use std::path::{Path, PathBuf};

/// One line, as fstab(5) describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The device, or whatever else is mounted.
    pub source: String,
    /// The mount point.
    pub point: PathBuf,
    /// The type of the filesystem.
    pub filesystem: String,
    /// The options, separated by commas.
    pub options: String,
    /// When it is checked at boot; 0 for never.
    pub pass: u8,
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

/// The entries, without comments and incomplete lines.
pub fn parse(text: &str) -> Vec<Entry> {
    text.lines().filter_map(Entry::parse).collect()
}

/// Adds an entry, in place of any other for its directory.
pub fn with(text: &str, entry: &Entry) -> String {
    let others = without(text, &entry.point);
    let end = if others.is_empty() || others.ends_with('\n') { "" } else { "\n" };
    format!("{others}{end}{entry}\n")
}

/// Removes the entries for a directory. All other lines stay as they are.
pub fn without(text: &str, point: &Path) -> String {
    text.split_inclusive('\n')
        .filter(|line| Entry::parse(line).is_none_or(|entry| entry.point != point))
        .collect()
}

/// Decodes `\040` and the like, which stand for characters that would end a field.
pub fn unescaped(field: &str) -> String {
    let mut parts = field.split('\\');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_at_checked(3).map(|(digits, rest)| (u8::from_str_radix(digits, 8), rest)) {
            Some((Ok(byte), rest)) => {
                text.push(char::from(byte));
                text.push_str(rest);
            }
            _ => {
                text.push('\\');
                text.push_str(part);
            }
        }
    }
    text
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
