//! `quoin volume set --forget-source`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::confirm::insist;
use crate::failure::Failure;
use crate::view::{Report, json, words};
use quoin_api::v1::ForgetSourceRequest;

pub(super) async fn run(client: &Client, name: &str, is_confirmed: bool) -> Result<Report, Failure> {
    let volume = lookup::get(client, name).await?;
    let Some(source) = volume.source else {
        return Err(Failure::failed(format!("volume {name} has no source")).hint("nothing needs to be done"));
    };
    let loss = match source.mark {
        0 => "whatever was not copied from its source is lost, and reads as zeros",
        _ => "its rollback stops halfway, so some parts are rolled back and others are not",
    };
    if !is_confirmed {
        let better = match (volume.source_trouble.is_empty(), source.mark) {
            (false, _) => {
                volume.fill.iter().map(|fill| format!("copied so far: {}\n", words::progress(fill))).collect()
            }
            (true, 0) => format!(
                "the source seems to be intact: `quoin volume flatten {name}` removes it without loss\n"
            ),
            (true, _) => "the source seems to be intact: if you wait, the rollback is completed\n".to_owned(),
        };
        insist(&format!("{name}: {loss}\n{better}"), "Forget the source? This cannot be undone.").await?;
    }
    let request = ForgetSourceRequest { volume: Some(volume.reference()), snapshot: source.snapshot };
    let volume = client.ask(Cluster::forget_source, request).await?;
    Ok(Report::new(format!("removed the source of {name}: {loss}\n"), json::Volume::from(&volume)))
}
