//! `quoin backup export`.

use super::check::{BAR, damage_json, damage_text, lost_or_deleted};
use super::lookup::{BackupName, Found};
use crate::command::image::Image;
use crate::command::keys::KeyFlags;
use crate::command::wait::Progress;
use crate::common_args::Output;
use crate::failure::{Failure, Kind};
use crate::units::size::Size;
use crate::view::Report;
use clap::Args;
use quoin_backup::{Content, Findings, Sample, Scan};
use quoin_cipher::Cipher;
use quoin_mover::current::IfDamaged;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    backup: BackupName,
    /// The raw image to create
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Write zeros in place of what is damaged, and list those ranges
    #[arg(long)]
    skip_damaged: bool,
    #[command(flatten)]
    keys: KeyFlags,
}

pub(super) async fn run(args: &ExportArgs, output: Output) -> Result<(), Failure> {
    if args.to == Path::new("-") {
        return Err(Failure::bad_usage("an export cannot be written to standard output")
            .hint("`quoin backup serve` and `nbdcopy nbd://localhost -` can stream it"));
    }
    let if_damaged = if args.skip_damaged { IfDamaged::Take } else { IfDamaged::PassOver };
    let found = args.backup.find(output, if_damaged).await?;
    let cipher = found.cipher(&args.keys).await?;
    let scan = Scan::open(&found.repository, found.series, found.backup.id, Sample::ALL).await?;
    let (size_bytes, interrupted) = (scan.size_bytes(), quoin_service::shutdown::on_signal());
    let mut image = Image::create(&args.to, size_bytes, args.force)?;
    let copying = copy(&found, scan, cipher.as_ref(), &mut image, args.skip_damaged, output);
    let copied = interrupted.run_until_cancelled(copying).await;
    let findings =
        copied.ok_or_else(|| Failure::failed("the export was interrupted; no file was created"))??;
    let (data_bytes, file) = (image.finish()?, args.to.display().to_string());

    let sizes = format!("{}, with {} of data", Size(size_bytes), Size(data_bytes));
    let text = format!("{}exported {} to {file}: {sizes}\n", damage_text(&findings), found.name);
    let json =
        serde_json::json!({ "file": file, "data_bytes": data_bytes, "damage": damage_json(&findings) });
    Report::new(text, found.json(json)).print(output)?;
    if findings.is_sound() {
        return Ok(());
    }
    Err(Failure::new(
        Kind::Damaged,
        format!("{file} has zeros in place of {} that are lost", Size(findings.lost_bytes)),
    )
    .hint("check its filesystem before you use it; another backup may have the lost ranges"))
}

async fn copy(
    found: &Found,
    mut scan: Scan,
    cipher: Option<&Cipher>,
    image: &mut Image,
    may_skip: bool,
    output: Output,
) -> Result<Findings, Failure> {
    let (mut findings, mut bar) = (Findings::new(found.backup.id), Progress::new(output, BAR));
    while let Some(scanned) = scan.next().await? {
        findings.add(&scanned);
        match scanned.content {
            Content::Data(data) => match cipher {
                Some(cipher) => {
                    let mut plain = vec![0; data.len()];
                    cipher.decrypt(scanned.range.start, &data, &mut plain);
                    image.write(scanned.range.start, &plain)?;
                }
                None => image.write(scanned.range.start, &data)?,
            },
            Content::Lost(error) if !may_skip => {
                lost_or_deleted(found).await?;
                return Err(Failure::new(Kind::Damaged, format!("{error}; no file was created"))
                    .hint("try another backup, or export the rest with --skip-damaged"));
            }
            Content::Lost(_) | Content::Index | Content::Skipped => {}
        }
        bar.show(scanned.range.start, scan.size_bytes(), format!("{} read", Size(findings.verified_bytes)));
    }
    Ok(findings)
}
