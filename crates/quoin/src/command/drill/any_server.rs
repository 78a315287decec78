//! `quoin drill --uri`: the load and the power cut on any NBD server, to show that the checks catch a bad one.

use super::load::{self, Checked, blocking};
use super::{DrillArgs, MIB, power_cut, report, verify, volumes};
use crate::failure::Failure;
use quoin_drill::{Trouble, Verdict};
use quoin_load_shell::{Error, Export};
use quoin_types::BLOCK_BYTES;
use serde_json::json;
use std::path::Path;

pub(super) async fn run(args: &DrillArgs, uri: &str, iops: u64) -> Result<(), Failure> {
    let export =
        Export::from_uri(uri, volumes::PATIENCE).map_err(|error| Failure::bad_usage(error.to_string()))?;
    let result = if let Some(file) = &args.verify {
        verify::check(export, verify::load_record(file)?).await
    } else {
        let mut checked = Checked::new(export.clone(), load::new_id(), false, iops);
        let bytes = empty_bytes(&checked, args.size_bytes())
            .await
            .map_err(|trouble| Failure::failed(trouble.text))?;
        if let Some(file) = &args.power_cut {
            return write_until_cut(export, file, bytes, iops).await;
        }
        one_step(args, &mut checked, bytes).await
    };
    report::conclude(
        args.client.output,
        result.err().as_slice(),
        "the server behaves like a disk",
        &[],
        json!({}),
    )
}

/// How much of the export is used. The drill overwrites it, so it must have no data.
async fn empty_bytes(checked: &Checked, most: u64) -> Result<u64, Trouble> {
    let bytes = checked.size_bytes().await?.min(most);
    if bytes < 2 * MIB {
        return Err(Verdict::Failed.because("the export is smaller than 2 MiB"));
    }
    checked.load.ledger().cover(0..bytes / BLOCK_BYTES);
    match checked.check().await {
        Err(Trouble { verdict: Verdict::WrongData, .. }) => {
            Err(Verdict::Failed.because("the export is not empty"))
        }
        other => other.map(|()| bytes),
    }
}

async fn one_step(args: &DrillArgs, checked: &mut Checked, bytes: u64) -> Result<(), Trouble> {
    checked.start(bytes).await?;
    tokio::time::sleep(args.settings().step_time).await;
    let stopped = checked.stop().await;
    checked.check().await.and(stopped)
}

async fn write_until_cut(export: Export, file: &Path, bytes: u64, iops: u64) -> Result<(), Failure> {
    let recorder = power_cut::recorder(file, bytes, "any server")?;
    blocking(move || {
        let mut disk = export.open().map_err(|error| Failure::failed(error.to_string()))?;
        match recorder.run(&mut disk, iops, &mut |_| {}) {
            error @ Error::File { .. } => Err(Failure::failed(error.to_string())),
            _ => Ok(()),
        }
    })
    .await
}
