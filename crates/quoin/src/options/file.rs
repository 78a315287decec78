//! Reads a configuration file. It does not check the values.

use crate::failure::Failure;
use serde::de::DeserializeOwned;
use std::io::ErrorKind;
use std::path::Path;
use toml::de::{DeTable, DeValue, Deserializer};

/// An error that would be longer leaves out the line that it is about.
const QUOTING_BYTES_MAX: usize = 2000;

/// The options in a file.
pub(crate) fn read<O: DeserializeOwned>(path: &Path) -> Result<O, Failure> {
    read_except(path, None)
}

/// The same without one table, if that is named. No error then quotes a line, because it may have a secret.
pub(crate) fn read_except<O: DeserializeOwned>(path: &Path, other: Option<&str>) -> Result<O, Failure> {
    let text = quoin_input::read_text(path).map_err(|error| {
        let hint = match error.kind() {
            ErrorKind::InvalidData => {
                "save it as UTF-8: most editors offer a choice of encodings when they save a file"
            }
            _ => "it must be a file with settings in TOML; deploy/config has an example for each role",
        };
        Failure::bad_usage(format!("option `config`: cannot read {}: {error}", path.display())).hint(hint)
    })?;
    let text = text.as_str();
    let refusal = |error: &toml::de::Error| {
        let quoting = Some(error.to_string()).filter(|why| other.is_none() && why.len() <= QUOTING_BYTES_MAX);
        let why = quoting.unwrap_or_else(|| error.message().to_owned());
        let place = error.span().map(|span| format!(" in {}", quoin_input::place(text, span.start)));
        let (path, place) = (path.display(), place.unwrap_or_default());
        Failure::bad_usage(format!("cannot understand the file {path}{place}: {why}"))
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
