//! Reads the lists in `tests/data/released` of what released versions offer, and compares JSON with them.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// A file in that directory.
pub fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/released").join(name)
}

/// The lines of a list, without its comments.
///
/// # Panics
/// If there is no such list.
#[track_caller]
pub fn lines(list: &str) -> Vec<String> {
    let path = path(list);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(str::to_owned).collect()
}

/// A list of fields of JSON. `json.txt` explains its format.
pub struct Json {
    lines: Vec<String>,
    found: BTreeSet<String>,
    /// Whether each field, by its object and its name, has ever had a value.
    filled: BTreeMap<(String, String), bool>,
}

impl Json {
    /// Reads a list.
    ///
    /// # Panics
    /// If there is no such list.
    #[track_caller]
    pub fn read(list: &str) -> Self {
        Self { lines: lines(list), found: BTreeSet::new(), filled: BTreeMap::new() }
    }

    /// Checks that the output of a command, or another object of the list, has all its fields.
    ///
    /// # Panics
    /// If a field is missing or has another type, or if the list does not have this object.
    pub fn check(&mut self, object: &str, output: &Value) {
        let beginning = format!("{object}: ");
        let lines: Vec<String> =
            self.lines.iter().filter(|line| line.starts_with(&beginning)).cloned().collect();
        assert!(!lines.is_empty(), "the list does not have `{object}`");
        for line in lines {
            match line[beginning.len()..].split_once(' ') {
                Some((field, kind)) => {
                    let value = output.get(field).unwrap_or_else(|| panic!("`{line}` is missing: {output}"));
                    self.check_type(kind, value, &line);
                    *self.filled.entry((object.to_owned(), field.to_owned())).or_default() |=
                        !is_empty(value);
                }
                None => self.check(&line[beginning.len()..], output),
            }
            self.found.insert(line);
        }
    }

    fn check_type(&mut self, kind: &str, value: &Value, line: &str) {
        if let Some(kind) = kind.strip_suffix('?') {
            if !value.is_null() {
                self.check_type(kind, value, line);
            }
            return;
        }
        if let Some(kind) = kind.strip_prefix('[').and_then(|kind| kind.strip_suffix(']')) {
            let values = value.as_array().unwrap_or_else(|| panic!("`{line}` is not a list: {value}"));
            values.iter().for_each(|value| self.check_type(kind, value, line));
            return;
        }
        let is_good = match kind {
            "bool" => value.is_boolean(),
            "number" => value.is_number(),
            "object" => value.is_object(),
            "string" => value.is_string(),
            object => return self.check(object, value),
        };
        assert!(is_good, "`{line}` has another type: {value}");
    }

    /// Checks that each field has had a value in some output. The exceptions are lines of `OBJECT: FIELD FIELD…`.
    ///
    /// # Panics
    /// If another field was always empty.
    #[track_caller]
    pub fn assert_filled_except(&self, exceptions: &str) {
        let mut empty = self.filled.clone();
        for (object, fields) in exceptions.lines().filter_map(|line| line.split_once(": ")) {
            for field in fields.split(' ') {
                empty.remove(&(object.to_owned(), field.to_owned()));
            }
        }
        empty.retain(|_, is_filled| !*is_filled);
        assert!(empty.is_empty(), "these fields were always empty: {:?}", empty.keys());
    }

    /// Checks that every line of the list was found in some output, so that nothing is left unchecked.
    ///
    /// # Panics
    /// If a line was not found.
    #[track_caller]
    pub fn finish(self) {
        let left: Vec<String> = self.lines.into_iter().filter(|line| !self.found.contains(line)).collect();
        assert!(left.is_empty(), "no output had these: {left:#?}");
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(values) => values.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

/// What is known about the clusters in a release's folder.
///
/// # Panics
/// If the folder has no such file.
#[track_caller]
pub fn facts(release: &str) -> Value {
    serde_json::from_str(&lines(&format!("{release}/facts.json")).concat()).expect("JSON")
}

/// Checks that some output says what is expected. Its objects may have more fields.
///
/// # Panics
/// If it does not.
#[track_caller]
pub fn assert_includes(output: &Value, expected: &Value) {
    fn includes(output: &Value, expected: &Value) -> bool {
        match (output, expected) {
            (Value::Object(output), Value::Object(expected)) if !expected.is_empty() => {
                expected.iter().all(|(key, value)| output.get(key).is_some_and(|own| includes(own, value)))
            }
            (Value::Array(output), Value::Array(expected)) => {
                output.len() == expected.len()
                    && output.iter().zip(expected).all(|(own, value)| includes(own, value))
            }
            _ => output == expected,
        }
    }
    assert!(includes(output, expected), "expected: {expected}\nfound: {output}");
}
