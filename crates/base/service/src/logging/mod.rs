//! Structured logs on stderr, written by `tracing`. Lines that cannot be written are dropped ([`crate::output`]).
//!
//! The text format is for people. JSON is for machines: one object per line, with `role` and `name` first, so that the
//! lines of a whole cluster can be told apart.

mod filter;

use crate::output::Output;
use filter::Filter;
use std::fmt;
use std::io::{self, IsTerminal};
use std::str::FromStr;
use std::sync::Arc;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::{Format, Json, JsonFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// The filter if neither the option nor `RUST_LOG` is set.
pub const FILTER_DEFAULT: &str = "info";

/// The format of log lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LogFormat {
    /// For people; coloured on a terminal.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// The text is not the name of a log format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the log format must be `text` or `json`")]
pub struct LogFormatError;

impl FromStr for LogFormat {
    type Err = LogFormatError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "text" => Ok(LogFormat::Text),
            "json" => Ok(LogFormat::Json),
            _ => Err(LogFormatError),
        }
    }
}

/// Logging could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    /// The filter is not of the form `info,quoin_store=debug`.
    #[error("`{filter}` is not a log filter: {reason}")]
    Filter {
        /// The filter as given.
        filter: String,
        /// What is wrong with it.
        reason: String,
    },
    /// There is already a logger.
    #[error("a logger is already installed")]
    Installed,
}

/// Checks a filter without using it.
///
/// # Errors
/// [`LoggingError::Filter`].
pub fn check_filter(filter: &str) -> Result<(), LoggingError> {
    let read = Filter::new(filter);
    read.parse(filter)?;
    read.unknown_level.map_or(Ok(()), |word| {
        let reason = format!("`{word}` is not one of the levels off, error, warn, info, debug and trace");
        Err(LoggingError::Filter { filter: filter.to_owned(), reason })
    })
}

/// Installs the process's logger, and a panic hook that logs panics in the same format and ends the process.
///
/// If `filter` is `None`, `RUST_LOG` applies, and without that [`FILTER_DEFAULT`].
///
/// # Errors
/// The filter is malformed, or there is already a logger.
pub fn init(role: &str, name: &str, format: LogFormat, filter: Option<&str>) -> Result<(), LoggingError> {
    let from_environment = std::env::var("RUST_LOG").ok().filter(|text| !text.is_empty());
    let given = filter.or(from_environment.as_deref()).unwrap_or(FILTER_DEFAULT);
    let read = Filter::new(given);
    let filter = read.parse(given)?;
    // Otherwise an unwritable line would be reported on the same stream, and failing to do that would panic.
    let builder = tracing_subscriber::fmt().with_env_filter(filter).log_internal_errors(false);
    let builder = builder.with_writer(Arc::new(Lines(Output::new(io::stderr()))));
    let installed = match format {
        LogFormat::Text => builder.with_ansi(io::stderr().is_terminal()).try_init(),
        LogFormat::Json => {
            let named = Named::new(role, name);
            builder.with_ansi(false).fmt_fields(JsonFields::new()).event_format(named).try_init()
        }
    };
    installed.map_err(|_| LoggingError::Installed)?;
    std::panic::set_hook(Box::new(log_panic));
    let (version, pid) = (crate::build::version(), std::process::id());
    match format {
        LogFormat::Text => tracing::info!(role, name, version, pid, "starting"),
        LogFormat::Json => tracing::info!(version, pid, "starting"),
    }
    // `RUST_LOG` may be meant for another program, so this is no reason not to start.
    if let Some(word) = read.unknown_level {
        tracing::warn!("`{word}` is not a log level, so the level is {FILTER_DEFAULT}");
    }
    Ok(())
}

/// Writes each line to stderr, and keeps it for a support bundle.
struct Lines(Output<io::Stderr>);

impl io::Write for &Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        crate::support::keep_line(line);
        self.0.tell(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn log_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let message = panic.payload_as_str().unwrap_or("no message");
    let location = panic.location().map(ToString::to_string).unwrap_or_default();
    let backtrace = std::backtrace::Backtrace::capture();
    tracing::error!(message, location, %backtrace, "panic");
    // A release does this anyway. In other builds, too, no thread may continue with what another one left half done.
    std::process::abort();
}

/// JSON lines that begin with the role and the name.
struct Named {
    prefix: String,
    inner: Format<Json>,
}

impl Named {
    fn new(role: &str, name: &str) -> Self {
        let prefix = format!("{{\"role\":{},\"name\":{},", quoted(role), quoted(name));
        Self { prefix, inner: Format::default().json().flatten_event(true) }
    }
}

impl<S, N> FormatEvent<S, N> for Named
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    Format<Json>: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        self.inner.format_event(context, Writer::new(&mut line), event)?;
        writer.write_str(&self.prefix)?;
        writer.write_str(line.strip_prefix('{').unwrap_or(&line))
    }
}

/// Encodes a JSON string. The binary checks roles and names, but whatever they contain, a log line must stay one line.
fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            c if c.is_control() => quoted.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_json_line_names_its_process_and_keeps_its_fields() {
        let lines = Lines::default();
        let writer = lines.clone();
        let subscriber = tracing_subscriber::fmt()
            .fmt_fields(JsonFields::new())
            .event_format(Named::new("storage-node", "no\"de\n1"))
            .with_writer(move || writer.clone())
            .finish();
        tracing::subscriber::with_default(subscriber, || tracing::info!(bytes = 4096, "stored"));
        let text = String::from_utf8(lines.0.lock().unwrap().clone()).unwrap();
        assert_eq!(text.lines().count(), 1);
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(line["role"], "storage-node");
        assert_eq!(line["name"], "no\"de\n1");
        assert_eq!(line["message"], "stored");
        assert_eq!(line["bytes"], 4096);
        assert_eq!(line["level"], "INFO");
    }

    #[test]
    fn filters_are_checked() {
        assert!(check_filter("info,quoin_store=debug").is_ok());
        assert!(check_filter("warning").is_ok());
        assert!(check_filter("wraning").unwrap_err().to_string().contains("not one of the levels"));
        let error = check_filter("quoin_store=loud").unwrap_err();
        assert!(error.to_string().contains("quoin_store=loud"), "{error}");
    }
}
