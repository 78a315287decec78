//! Tips for commands that people expect from other systems. clap only suggests names with a similar spelling.

use crate::failure::Failure;
use clap::Command;
use clap::error::{ContextKind, ContextValue};
use std::ffi::OsString;

/// What people try, and the command that does it. `*` stands for any command.
pub(super) const GUESSES: [(&[&str], &str); 14] = [
    (&["volume clone", "snapshot clone"], "quoin volume create NEW --from VOLUME@SNAPSHOT"),
    (&["snapshot rollback", "snapshot restore", "snapshot revert"], "quoin volume rollback VOLUME@SNAPSHOT"),
    (&["volume snapshot"], "quoin snapshot create VOLUME@SNAPSHOT"),
    (&["volume export"], "quoin snapshot export VOLUME@SNAPSHOT --to FILE"),
    (&["volume restore"], "quoin backup restore VOLUME@BACKUP --to NEW"),
    (&["volume mount"], "quoin mount VOLUME DIRECTORY"),
    (&["volume attach"], "quoin attach VOLUME"),
    (&["pool", "pools", "disks", "disk list", "disk ls"], "quoin df"),
    (&["health", "cluster health", "cluster status"], "quoin status"),
    (&["version"], "quoin --version"),
    (&["ls", "list", "volumes"], "quoin volume list"),
    (&["* ls"], "quoin * list"),
    (&["* rm"], "quoin * delete"),
    (&["* info", "* inspect"], "quoin * show"),
];

/// Explains why clap has refused these words.
pub(crate) fn refusal(program: &Command, words: &[OsString], error: clap::Error) -> Failure {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidSubcommand) else {
        return error.into();
    };
    let before = words.iter().skip(1).take_while(|word| *word != unknown.as_str());
    let parent = before.filter_map(|word| program.find_subcommand(word)).next();
    let tried = parent.map_or_else(|| unknown.clone(), |parent| format!("{} {unknown}", parent.get_name()));
    let meant = GUESSES.iter().find_map(|(guesses, meant)| {
        if guesses.contains(&tried.as_str()) {
            return Some((*meant).to_owned());
        }
        let parent = parent.filter(|_| guesses.contains(&format!("* {unknown}").as_str()))?;
        parent.find_subcommand(meant.rsplit(' ').next()?).map(|_| meant.replace('*', parent.get_name()))
    });
    match meant {
        Some(meant) => {
            Failure::bad_usage(format!("there is no command `quoin {tried}`")).hint(format!("use `{meant}`"))
        }
        None => error.into(),
    }
}
