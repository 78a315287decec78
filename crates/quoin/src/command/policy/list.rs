//! `quoin policy list`.

use super::{Listed, all, terms};
use crate::client::Client;
use crate::failure::Failure;
use crate::view::Report;
use crate::view::paint::Mood;
use crate::view::table::table;

pub(crate) async fn run(client: &Client) -> Result<Report, Failure> {
    let policies = all(client).await?;
    let row = |Listed { policy, status }: &Listed| {
        let state = match status.as_ref().map(|status| status.late) {
            None => "unknown".to_owned(),
            Some(0) => client.paint.mood(Mood::Good, "on time"),
            Some(late) => client.paint.mood(Mood::Watch, &format!("{late} late")),
        };
        vec![
            policy.name.clone(),
            terms::schedule(policy),
            terms::keep(policy.keep),
            terms::prefix(policy).unwrap_or_else(|| "-".to_owned()),
            status.as_ref().map_or_else(|| "unknown".to_owned(), |status| status.volumes.to_string()),
            state,
        ]
    };
    let heading = ["NAME", "SCHEDULE", "KEEP", "PREFIX", "VOLUMES", "STATE"];
    let empty = "no policies: `quoin policy set hourly --every 1h --keep last=24` creates one";
    let text = table(&heading, policies.iter().map(row).collect(), 0, empty);
    let shapes: Vec<_> = policies.iter().map(Listed::json).collect();
    Ok(Report::new(text, serde_json::json!({ "policies": shapes })))
}
