//! Shows what the cluster managers answer, to people and to scripts. Nothing here asks them.

pub(crate) mod attached;
pub(crate) mod disk;
#[cfg(test)]
pub(crate) mod examples;
mod fold;
pub(crate) mod iscsi;
pub(crate) mod json;
pub(crate) mod paint;
pub(crate) mod placement;
pub(crate) mod status;
pub(crate) mod table;
pub(crate) mod words;

use crate::cli::Output;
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
            Output::Json => format!("{}\n", self.json),
            Output::Table => self.text.clone(),
        };
        print(&text).map(drop)
    }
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
