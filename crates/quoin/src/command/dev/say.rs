//! What the supervisor prints while it works.

use quoin_service::output::Output;
use std::io::{Stdout, stdout};
use std::sync::LazyLock;

/// If nobody reads the output, the message is lost, and the cluster keeps running.
static STDOUT: LazyLock<Output<Stdout>> = LazyLock::new(|| Output::new(stdout()));

/// Lines of text for people, or JSON lines for scripts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Say {
    as_json: bool,
}

impl Say {
    pub(crate) const fn new(as_json: bool) -> Self {
        Self { as_json }
    }

    /// Reports progress.
    pub(crate) fn progress(self, message: &str) {
        match self.as_json {
            true => self.line(&serde_json::json!({ "event": "progress", "message": message }).to_string()),
            false => self.line(message),
        }
    }

    /// Reports that the cluster serves its volume. Scripts wait for the line `ready URI`, so everything that follows it
    /// is part of the same write.
    pub(crate) fn ready(
        self,
        uri: &str,
        unix_uri: Option<&str>,
        iscsi_uri: Option<&str>,
        console: &str,
        commands: &[(&str, String)],
    ) {
        if self.as_json {
            let ready = serde_json::json!({ "event": "ready", "uri": uri, "unix_uri": unix_uri, "iscsi_uri": iscsi_uri, "console": console });
            self.line(&ready.to_string());
            return;
        }
        let mut text = format!("ready {uri}\n");
        text.extend(unix_uri.into_iter().chain(iscsi_uri).map(|other| format!("   or {other}\n")));
        text += &format!("\nthe console: {console}\n\ntry, in another terminal:\n");
        text.extend(commands.iter().map(|(purpose, command)| format!("  # {purpose}\n  {command}\n")));
        text += "\nCtrl-C stops the cluster; its data is kept for the next start";
        self.line(&text);
    }

    fn line(self, text: &str) {
        STDOUT.tell(format!("{text}\n").as_bytes());
    }
}
