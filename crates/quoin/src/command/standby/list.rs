//! `quoin standby list`.

use super::standbys;
use crate::client::Client;
use crate::failure::Failure;
use crate::view::table::table;
use crate::view::{Report, words};
use quoin_api::v1::{StandbyPoint, StandbyStatus};
use quoin_diagnosis::standbys::{age, is_late, name_of, round, state};
use quoin_restore::promote::{followed, origin};
use serde_json::{Value, json};

pub(super) async fn run(client: &Client) -> Result<Report, Failure> {
    let all = standbys(client).await?;
    let heading = ["STANDBY", "BACKUP", "BEHIND", "REPOSITORY", "STATE"];
    let text = table(&heading, all.iter().map(row).collect(), 0, "no standbys");
    Ok(Report::new(text, json!({ "standbys": all.iter().map(shape).collect::<Vec<_>>() })))
}

fn row(status: &StandbyStatus) -> Vec<String> {
    let (_, state) = state(status);
    let backup = status.fallback.as_ref().map_or("-", name_of).to_owned();
    vec![status.volume.clone(), backup, age(status.behind_ms), origin(status).repository, state]
}

fn shape(status: &StandbyStatus) -> Value {
    let point = |point: &StandbyPoint| json!({ "name": name_of(point), "created": words::time(point.created_unix_ms), "final": point.is_final });
    json!({
        "volume": status.volume,
        "repository": origin(status).repository,
        "series": followed(status).map(|series| series.to_string()),
        "backup": status.fallback.as_ref().map(point),
        "earlier": status.earlier.iter().map(point).collect::<Vec<_>>(),
        "copying": round(status).map(point),
        "behind_seconds": status.behind_ms / 1000,
        "replaced_by": Some(&status.replaced_by).filter(|series| !series.is_empty()),
        "late": is_late(status),
        "error": Some(&status.trouble).filter(|trouble| !trouble.is_empty()),
    })
}
