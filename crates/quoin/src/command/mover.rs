//! `quoin mover`.

use crate::failure::Failure;
use crate::options::mover::MoverOptions;
use crate::options::{RoleArgs, Settings as _};
use crate::{roles, view};
use clap::ArgMatches;
use quoin_backup_shell::Settings;
use quoin_mover_shell::Config;

const HINT: &str =
    "give --config a file with a table [repositories.NAME]; docs/operations/backups.md has an example";
/// The most that the managers take.
const REPOSITORIES_MAX: usize = 256;

/// Like any role, but its file also has the repositories.
pub(super) fn run(args: RoleArgs<MoverOptions>, matches: &ArgMatches) -> Result<(), Failure> {
    let repositories = args.config.as_deref().map(Settings::load).transpose()?.unwrap_or_default();
    if !(1..=REPOSITORIES_MAX).contains(&repositories.len()) {
        return Err(
            Failure::bad_usage(format!("a mover needs 1 to {REPOSITORIES_MAX} repositories")).hint(HINT)
        );
    }
    let (only_check, settings) = (args.check_config, args.load(matches)?);
    let (config, logging) = settings.resolve()?;
    if only_check {
        let listed =
            repositories.iter().map(|(name, settings)| format!("# repository {name}: {}\n", settings.url));
        return view::print(&format!("{settings}{}", listed.collect::<String>())).map(drop);
    }
    roles::mover(Config { repositories, ..config }, &logging)
}
