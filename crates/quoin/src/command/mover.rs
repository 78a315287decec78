//! `quoin mover`.

use crate::failure::Failure;
use crate::options::mover::MoverOptions;
use crate::options::{Logging, RoleArgs, Settings as _};
use crate::{check, roles};
use clap::ArgMatches;
use quoin_backup_shell::Settings;
use quoin_mover_shell::Config;

const HINT: &str =
    "give --config a file with a table [repositories.NAME]; docs/backups/backups.md has an example";
/// The most that the managers take.
const REPOSITORIES_MAX: usize = 256;

/// Like any role, but its file also has the repositories.
pub(crate) fn run(args: RoleArgs<MoverOptions>, matches: &ArgMatches) -> Result<(), Failure> {
    if args.check.check_config {
        let file = args.config.clone();
        return check::run(args.check, file.as_deref(), || {
            load(args, matches).map(|(config, _, text)| (config, text))
        });
    }
    let (config, logging, _) = load(args, matches)?;
    roles::mover(config, &logging)
}

/// Also returns the settings as text.
fn load(args: RoleArgs<MoverOptions>, matches: &ArgMatches) -> Result<(Config, Logging, String), Failure> {
    let repositories = args.config.as_deref().map(Settings::load).transpose()?.unwrap_or_default();
    if !(1..=REPOSITORIES_MAX).contains(&repositories.len()) {
        return Err(
            Failure::bad_usage(format!("a mover needs 1 to {REPOSITORIES_MAX} repositories")).hint(HINT)
        );
    }
    let settings = args.load(matches)?;
    let (config, logging) = settings.resolve()?;
    let listed =
        repositories.iter().map(|(name, settings)| format!("# repository {name}: {}\n", settings.url));
    let text = format!("{settings}{}", listed.collect::<String>());
    Ok((Config { repositories, ..config }, logging, text))
}
