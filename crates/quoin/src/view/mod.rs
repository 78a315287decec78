//! Shows what the cluster managers answer, to people and to scripts. Nothing here asks them.

pub(crate) mod attached;
mod causes;
pub(crate) mod damage;
pub(crate) mod disk;
#[cfg(test)]
pub(crate) mod examples;
mod fold;
pub(crate) mod iscsi;
pub(crate) mod json;
pub(crate) mod lineage;
pub(crate) mod lists;
pub(crate) mod paint;
pub(crate) mod performance;
pub(crate) mod placement;
pub(crate) mod space;
pub(crate) mod status;
pub(crate) mod table;

pub(crate) use quoin_diagnosis::states as words;

use crate::common_args::Output;
use crate::failure::Failure;
use std::io::{self, Write};

/// A command's answer, for people and for scripts.
pub(crate) struct Report {
    pub(crate) text: String,
    pub(crate) json: serde_json::Value,
}

impl Report {
    pub(crate) fn new(text: impl Into<String>, json: impl serde::Serialize) -> Self {
        let json = serde_json::to_value(json).expect("the shapes of view::json have string keys only");
        Self { text: text.into(), json }
    }

    /// Writes it to stdout in the requested format. A reader that has gone (`| head`) is not an error.
    pub(crate) fn print(&self, output: Output) -> Result<(), Failure> {
        let text = match output {
            Output::Json => json_line(&self.json),
            Output::Table => self.text.clone(),
        };
        print(&text).map(drop)
    }
}

/// JSON on one line, without control characters. The standard allows DEL and U+0080 to U+009F inside strings, but
/// terminals act on them.
pub(crate) fn json_line(json: &serde_json::Value) -> String {
    let mut line = String::new();
    for c in json.to_string().chars() {
        match c.is_control() {
            true => line.push_str(&format!("\\u{:04x}", u32::from(c))),
            false => line.push(c),
        }
    }
    line + "\n"
}

/// Writes to stdout at once. Returns `false` if the reader has gone (`| head`), which is not an error.
pub(crate) fn print(text: &str) -> Result<bool, Failure> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::io("write to stdout", &error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_has_no_control_characters_and_means_the_same() {
        let json = serde_json::json!({ "name": "ä\x1b\x7f\u{9b}" });
        assert_eq!(json_line(&json), "{\"name\":\"ä\\u001b\\u007f\\u009b\"}\n");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json_line(&json)).unwrap(), json);
    }
}
