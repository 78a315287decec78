//! Tests of settings, secrets and stores. The end-to-end tests have a real S3 server.

mod directory;
mod s3;
mod settings;

use quoin_backup_shell::{Error, Settings};
use std::fs;
use std::time::Duration;
use tempfile::TempDir;

const PATIENCE: Duration = Duration::from_secs(60);
const SECRET: &str = "hunter2hunter2";

/// A directory with the files `key` and `credentials`.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        home.write("key", &"5a".repeat(32));
        home.write(
            "credentials",
            &format!(
                "aws_access_key_id = me\naws_secret_access_key = {SECRET}\naws_session_token = {SECRET}\n"
            ),
        );
        home
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    /// The settings of a repository with these lines and the key.
    fn settings(&self, lines: &str) -> Result<Settings, Error> {
        self.write(
            "mover.toml",
            &format!("managers = 'a:1'\n[repositories.main]\nkey_file = 'key'\n{lines}"),
        );
        Settings::load(&self.0.path().join("mover.toml")).map(|mut all| all.remove("main").unwrap())
    }
}
