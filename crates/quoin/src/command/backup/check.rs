//! `quoin backup check`.

use super::lookup::{BackupName, Found};
use crate::command::wait::Progress;
use crate::common_args::Output;
use crate::failure::{Failure, Kind};
use crate::options::policy::per_million;
use crate::units::size::Size;
use crate::view::Report;
use clap::Args;
use quoin_backup::{Error, Findings, Sample};
use quoin_mover::current::IfDamaged;
use serde_json::{Value, json};

pub(super) const BAR: &str = "{bar:30} {percent:>3} %, {msg}, {elapsed}";

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    backup: BackupName,
    /// How much of the data to read, chosen at random
    #[arg(long, value_name = "PERCENT", default_value = "100%", value_parser = per_million)]
    sample: u32,
}

pub(super) async fn run(args: &CheckArgs, output: Output) -> Result<(), Failure> {
    let found = args.backup.find(output, IfDamaged::Take).await?;
    let Found { repository, series, backup, name, .. } = &found;
    let sample = Sample { per_million: args.sample, seed: u64::from_le_bytes(quoin_backup_shell::random()) };
    let mut bar = Progress::new(output, BAR);
    let on_progress = move |offset| bar.show(offset, backup.size_bytes, "verifying".to_owned());
    let mut findings = quoin_backup::check(repository, *series, backup.id, sample, on_progress).await?;
    if !findings.is_sound() {
        lost_or_deleted(&found).await?;
    }
    findings.problems.extend(found.head_damage.clone());
    if backup.is_damaged && sample.per_million < Sample::ALL.per_million {
        let why = "it is marked as damaged, and a sample may miss the damage";
        findings.problems.push(Error::Refused(why.to_owned()));
    }

    let verified = format!("{} of its {} of data", Size(findings.verified_bytes), Size(backup.data_bytes));
    let text = match findings.is_sound() {
        true => format!("found no damage in {name}: verified its index, and {verified}\n"),
        false => format!("{}verified {verified}\n", damage_text(&findings)),
    };
    let json = json!({
        "data_bytes": backup.data_bytes,
        "verified_bytes": findings.verified_bytes,
        "damage": damage_json(&findings),
    });
    Report::new(text, found.json(json)).print(output)?;
    let Some(first) = findings.problems.first() else { return Ok(()) };
    Err(Failure::new(Kind::Damaged, format!("{name}: {first}")).hint(
        "check the other backups, which may share that object; `export --skip-damaged` saves what is left",
    ))
}

/// Fails if the backup has been deleted since it was found. Without a pin, that looks like damage.
pub(super) async fn lost_or_deleted(found: &Found) -> Result<(), Error> {
    let Found { repository, series, backup, .. } = found;
    match repository.confine(repository.head(*series).await).await? {
        Ok(Some((job, head))) if job > backup.id && head.backup(backup.id).is_none() => Err(Error::NotListed),
        _ => Ok(()),
    }
}

pub(super) fn damage_text(findings: &Findings) -> String {
    let problems = findings.problems.iter().map(|problem| format!("{problem}\n"));
    let lost = findings
        .lost
        .iter()
        .map(|range| format!("lost: {} bytes at byte {}\n", range.end - range.start, range.start));
    let unlisted =
        findings.lost_bytes - findings.lost.iter().map(|range| range.end - range.start).sum::<u64>();
    problems
        .chain(lost)
        .chain((unlisted > 0).then(|| format!("lost: {unlisted} more bytes after these\n")))
        .collect()
}

pub(super) fn damage_json(findings: &Findings) -> Value {
    if findings.is_sound() {
        return Value::Null;
    }
    let lost =
        findings.lost.iter().map(|range| json!({ "offset": range.start, "bytes": range.end - range.start }));
    json!({
        "problems": findings.problems.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "lost_bytes": findings.lost_bytes,
        "lost": lost.collect::<Vec<_>>(),
    })
}
