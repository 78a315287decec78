//! `quoin volume verify`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::wait::{NoWaitArgs, Progress, wait_until};
use crate::failure::{Failure, Kind};
use crate::view::{Report, damage};
use clap::Args;
use quoin_api::v1::{Comparison, Remedy, VerifyVolumeRequest, Volume};

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// The volume's name
    name: String,
    #[command(flatten)]
    wait: NoWaitArgs,
}

pub(crate) async fn run(client: &Client, args: VerifyArgs) -> Result<Report, Failure> {
    let request = VerifyVolumeRequest { volume: Some(lookup::get(client, &args.name).await?.reference()) };
    let volume = client.ask(Cluster::verify_volume, request).await?;
    let name = &volume.name;
    let continues = format!("`quoin volume show {name}` shows the progress and the result");
    if args.wait.no_wait {
        return Ok(report(format!("verifying {name}; {continues}\n"), &volume));
    }
    let late = || {
        Failure::unavailable(format!("volume {name} is not verified yet"))
            .hint(format!("it continues; {continues}"))
    };
    let volume = args.wait.deadline().limit(until_ended(client, &volume), late).await?;
    let Err(failure) = judge(&volume) else {
        let equal = if volume.replicas > 1 { ", and the copies are equal" } else { "" };
        let inherited = match volume.source.filter(|source| source.volume != volume.id) {
            Some(_) => format!("what it inherits from {} was not checked\n", volume.source_name),
            None => String::new(),
        };
        return Ok(report(
            format!(
                "verified {name} and its snapshots: every block matches its checksum{equal}\n{inherited}"
            ),
            &volume,
        ));
    };
    report(damage::sections(&volume), &volume).print(client.output)?;
    Err(failure)
}

/// If the command is interrupted, the comparison continues.
async fn until_ended(client: &Client, volume: &Volume) -> Result<Volume, Failure> {
    let mut bar = Progress::new(client.output, "{bar:30} {percent:>3} %, {msg}, {elapsed}");
    wait_until(async || {
        let now = lookup::get_again(client, volume).await?;
        // While a later one runs, the volume has the result of this one.
        let is_ours =
            |comparison: &&Comparison| Some(comparison.id) == volume.comparison.as_ref().map(|it| it.id);
        let Some(running) = now.comparison.as_ref().filter(|it| it.running).filter(is_ours) else {
            return Ok(Some(now));
        };
        if now.remedy() != Remedy::Unspecified {
            let message =
                format!("volume {} cannot be verified now, because too few of its copies work", now.name);
            return Err(
                Failure::unavailable(message).hint("it continues as soon as it can: see `quoin status`")
            );
        }
        if let Some(gateway) = now.silent_gateway() {
            let message = format!(
                "volume {} cannot be verified now, because its gateway {gateway} is silent",
                now.name
            );
            return Err(
                Failure::unavailable(message).hint("it continues as soon as it can: see `quoin status`")
            );
        }
        let doing = if now.attachment.is_some() { "verifying" } else { "waiting for a gateway" };
        bar.show(running.permille.into(), 1000, doing.to_owned());
        Ok(None)
    })
    .await
}

/// Only a comparison of all copies that has found nothing is a success.
fn judge(volume: &Volume) -> Result<(), Failure> {
    let (name, last) = (&volume.name, volume.comparison.clone().unwrap_or_default());
    if let Some(found) = damage::findings(&last) {
        let hint = if volume.lost.is_empty() && last.undecided.is_empty() {
            format!(
                "they are being repaired from the other copies; verify again to confirm that, or see `quoin volume show {name}`"
            )
        } else {
            format!("`quoin volume show {name}` lists what cannot be repaired, and what to do")
        };
        return Err(Failure::new(Kind::Damaged, format!("volume {name} has {found}")).hint(hint));
    }
    if last.partial {
        let message =
            format!("nothing wrong was found in volume {name}, but not all of its copies took part");
        return Err(
            Failure::unavailable(message).hint("verify again when `quoin status` shows that all are in sync")
        );
    }
    Ok(())
}

fn report(text: String, volume: &Volume) -> Report {
    let (comparison, lost) = (damage::Comparison::of(volume), damage::Range::lost(volume));
    Report::new(text, serde_json::json!({ "volume": volume.name, "comparison": comparison, "lost": lost }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_comparison_without_findings_succeeds() {
        let code = |comparison| {
            judge(&Volume { comparison: Some(comparison), ..Volume::default() })
                .err()
                .map(|failure| failure.kind.code())
        };
        assert_eq!(code(Comparison::default()), None);
        assert_eq!(code(Comparison { partial: true, ..Comparison::default() }), Some(4));
        assert_eq!(code(Comparison { partial: true, damaged_extents: 1, ..Comparison::default() }), Some(5));
        assert_eq!(code(Comparison { wrong_extents: 1, ..Comparison::default() }), Some(5));
    }
}
