//! Reads a configuration file. It does not check the values.

use crate::failure::Failure;
use serde::de::DeserializeOwned;
use std::path::Path;
use toml::de::{DeTable, DeValue, Deserializer};

/// The options in a file.
pub(crate) fn read<O: DeserializeOwned>(path: &Path) -> Result<O, Failure> {
    read_except(path, None)
}

/// The same without one table, if that is named. No error then quotes a line, because it may have a secret.
pub(crate) fn read_except<O: DeserializeOwned>(path: &Path, other: Option<&str>) -> Result<O, Failure> {
    let bytes = std::fs::read(path).map_err(|error| {
        Failure::bad_usage(format!("option `config`: cannot read {}: {error}", path.display()))
            .hint("deploy/config has an example for each role")
    })?;
    let text = utf8(&bytes).map_err(|reason| {
        Failure::bad_usage(format!("the file {} is not UTF-8: {reason}", path.display()))
            .hint("save it as UTF-8: most editors offer a choice of encodings when they save a file")
    })?;
    let refusal = |error: &toml::de::Error| {
        let why = if other.is_some() { error.message().to_owned() } else { error.to_string() };
        Failure::bad_usage(format!("cannot understand the file {}: {why}", path.display()))
    };
    let mut table = DeTable::parse(text).map_err(|error| {
        refusal(&error)
            .hint(r#"write each option once, with its value in straight quotes: socket_mode = "0660""#)
    })?;
    if let Some(other) = other {
        table.get_mut().remove(other);
    }
    for (_, value) in table.get_mut().iter_mut() {
        if needs_its_spelling(value.get_ref()) {
            *value.get_mut() = DeValue::String(text[value.span()].into());
        }
    }
    O::deserialize(Deserializer::from(table)).map_err(|mut error| {
        error.set_input(Some(text));
        refusal(&error)
            .hint("`quoin <role> --help` lists the options; in a file, write them with `_` instead of `-`")
    })
}

/// Options are parsed from text, and TOML's idea of a number can be another text: the mode `0o660` would become `432`,
/// and the zone `1.10` would become `1.1`.
fn needs_its_spelling(value: &DeValue<'_>) -> bool {
    match value {
        DeValue::Integer(number) => number.radix() != 10,
        DeValue::Float(number) => {
            let is_plain = number.as_str().bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
            is_plain && !number.as_str().trim_end_matches('0').ends_with('.')
        }
        _ => false,
    }
}

/// The text of a file, without the byte order mark that some editors write; or why it is not UTF-8.
fn utf8(bytes: &[u8]) -> Result<&str, String> {
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    // Without a mark, simple text in UTF-16 looks like UTF-8 with zeros in between.
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") || bytes.contains(&0) {
        return Err("it looks like UTF-16".to_owned());
    }
    str::from_utf8(bytes).map_err(|error| {
        let line = 1 + bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count();
        format!("line {line} has a character in another encoding")
    })
}
