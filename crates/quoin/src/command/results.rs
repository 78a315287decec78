//! The answer of a command that works on several volumes.

use super::csi::objects;
use crate::client::Client;
use crate::failure::Failure;
use crate::view::Report;
use serde_json::{Value, json};

/// What a command has done to several volumes. One that fails does not hold up the others.
#[derive(Default)]
pub(super) struct Results {
    pub(super) text: String,
    pub(super) done: Vec<Value>,
    pub(super) failures: Vec<(String, Failure)>,
    /// With `--manifests`: the Kubernetes objects, which then have stdout to themselves.
    pub(super) objects: Option<Vec<Value>>,
}

impl Results {
    pub(super) fn report(mut self, client: &Client) -> Result<Report, Failure> {
        if self.done.is_empty() && self.failures.len() == 1 {
            return Err(self.failures.remove(0).1);
        }
        let error = |(volume, failure): &(String, Failure)| json!({ "volume": volume, "error": failure.message, "hint": failure.hint });
        let failed: Vec<Value> = self.failures.iter().map(error).collect();
        let report = match self.objects {
            Some(all) => {
                eprint!("{}", self.text);
                objects::report(String::new(), &all)
            }
            None => Report::new(self.text, json!({ "volumes": self.done, "failed": failed })),
        };
        if self.failures.is_empty() {
            return Ok(report);
        }
        report.print(client.output)?;
        let line = |(volume, failure): &(String, Failure)| {
            let hint = failure.hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
            format!("\n  {volume}: {}{hint}", failure.message)
        };
        let lines: String = self.failures.iter().map(line).collect();
        Err(Failure::failed(format!("some volumes have failed:{lines}"))
            .hint("remove the causes, and repeat the command for them"))
    }
}
