//! `--check-config`: finds what would stop a role at its start or expose its secrets, and warns of what it would only
//! complain about.
//!
//! It reads files with the code of the start. It writes and locks nothing, so the role may be running, and it calls
//! nobody, so it uses up no token.

mod machine;
mod roles;
mod unit;

pub(crate) use machine::Machine;

use crate::failure::{Failure, Kind};
use crate::options::CheckArgs;
use crate::secrets::{Secrets, refuse_exposed};
use crate::{installed, transient, view};
use std::fmt::Display;
use std::path::Path;
use unit::{Provided, Unit};

/// A role's configuration.
pub(crate) trait Check: Secrets {
    /// Fails if the role could not start on this machine.
    fn check(&self, machine: &Machine) -> Result<(), Failure>;

    /// Where the role keeps what it needs after a reboot.
    fn data_dir(&self) -> Option<&Path> {
        None
    }

    /// Notes that a reboot is going to erase that directory.
    fn note_trial(&mut self) {}
}

/// `load` returns the configuration, of which `file` is a part, and the text to print if it is good.
pub(crate) fn run<C: Check>(
    args: CheckArgs,
    file: Option<&Path>,
    load: impl FnOnce() -> Result<(C, String), Failure>,
) -> Result<(), Failure> {
    if args.settings_only {
        return view::print(&load()?.1).map(drop);
    }
    let provided = Provided::inherited();
    if let (None, Some(file)) = (&provided, file) {
        if let Some(unit) = Unit::with_config(file)
            && let Some(text) = unit.repeat_check(file)?
        {
            return view::print(&text).map(drop);
        }
        if rustix::process::geteuid().is_root() && file.starts_with(installed::dir()) {
            warn("root can use any file; if the role runs as another user, repeat this check as that user");
        }
    }
    let (config, text) = load()?;
    if let Some(risk) = config.data_dir().and_then(|dir| transient::System::read().risk_of_data_dir(dir)) {
        warn(risk.text);
    }
    config.check(&Machine::new(provided)).map_err(|failure| Failure { kind: Kind::BadUsage, ..failure })?;
    refuse_exposed(&config.secrets())?;
    view::print(&text).map(drop)
}

pub(crate) fn warn(text: impl Display) {
    eprintln!("warning: {text}");
}

/// For a fault with which the role starts all the same.
fn tolerate(checked: Result<(), Failure>) {
    if let Err(Failure { message, hint, .. }) = checked {
        warn(message + &hint.map(|hint| format!("\n  hint: {hint}")).unwrap_or_default());
    }
}
