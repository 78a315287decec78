//! `alerts.toml`.

use crate::failure::Failure;
use crate::installed;
use crate::options::file;
use crate::options::setting::Text;
use crate::options::value::Value;
use crate::units::duration::Period;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::time::Duration;

const DELAY: Duration = Duration::from_secs(120);
const HINT: &str =
    "it is TOML with up to three lines, such as: command = 'logger', format = 'text' and delay = '2m'";

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    command: Option<String>,
    format: Option<String>,
    delay: Option<Text>,
}

pub(super) struct Settings {
    pub(super) path: PathBuf,
    /// A line for the shell.
    pub(super) command: Option<String>,
    pub(super) is_json: bool,
    pub(super) delay: Duration,
}

impl Settings {
    pub(super) fn load(given: Option<&Path>) -> Result<Self, Failure> {
        let path = given.map_or_else(|| installed::dir().join("alerts.toml"), Path::to_owned);
        let file: File = match given.is_none() && path.try_exists().is_ok_and(|exists| !exists) {
            true => File::default(),
            // Naming a table keeps errors from quoting the command, which may have a webhook's secret.
            false => file::read_except(&path, Some("")).map_err(|failure| failure.hint(HINT))?,
        };
        let refusal =
            |key: &str, why: &str| Failure::bad_usage(format!("`{key}` in {}: {why}", path.display()));
        let command = file.command.map(|command| command.trim().replace("\r\n", "\n"));
        if command.as_deref() == Some("") {
            return Err(refusal("command", "it is empty").hint("leave it out to send mail to root"));
        }
        let is_json = match file.format.map(|format| format.trim().to_lowercase()).as_deref() {
            None | Some("text") => false,
            Some("json") => true,
            Some(_) => return Err(refusal("format", "it is neither `text` nor `json`")),
        };
        let delay = file.delay.map(|text| Period::read(&text.0)).transpose();
        let delay = delay.map_err(|why| refusal("delay", &why).hint(Period::HINT))?;
        Ok(Self { path, command, is_json, delay: delay.map_or(DELAY, |period| period.0) })
    }
}
