//! `quoin status --without`.

use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::units::duration::human;
use crate::units::size::Size;
use crate::view::Report;
use crate::view::table::fields;
use quoin_api::v1::{AffectedVolumes, ForecastLossRequest, LossEffect, LossForecast, Machine};
use serde_json::{Value, json};
use std::time::Duration;

/// How many names a line has. JSON has more.
const NAMED_MAX: usize = 10;

pub(super) async fn run(client: &Client, names: Vec<String>) -> Result<(), Failure> {
    let forecast = client.ask(Cluster::forecast_loss, ForecastLossRequest { names }).await?;
    Report::new(render(&forecast), shape(&forecast)).print(client.output)
}

/// An effect's name in JSON, and its words.
fn describe(effect: LossEffect) -> (&'static str, &'static str) {
    match effect {
        LossEffect::NoCopy => ("no_copy", "would stop, with no copy left of some data"),
        LossEffect::NoMajority => {
            ("no_majority", "would stop, with too few copies that are known to be good")
        }
        LossEffect::NoManagers => {
            ("no_managers", "would stop, because one copy cannot continue without the managers")
        }
        LossEffect::NoSource => {
            ("no_source", "would stop, because the source snapshot or backup could not be read")
        }
        LossEffect::Damaged => ("damaged", "would have only damaged copies left, so reads could fail"),
        LossEffect::NoGateway => ("no_gateway", "would lose a gateway that clients use"),
        LossEffect::NoMachine => {
            ("no_machine", "would stay short of copies, because no other machine may hold one")
        }
        LossEffect::NoRoom => ("no_room", "would stay short of copies, because the other disks are too full"),
        LossEffect::Unspecified => ("unknown", "would be affected in a way that this version does not know"),
    }
}

fn volumes(count: u64) -> String {
    format!("{count} {}", if count == 1 { "volume" } else { "volumes" })
}

fn some_of(names: &[String], count: u64) -> String {
    let named = &names[..names.len().min(NAMED_MAX)];
    // Members choose their own names, and terminals act on control characters.
    let text = named.join(", ").replace(char::is_control, "\u{fffd}");
    match count.saturating_sub(named.len() as u64) {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}

fn render(forecast: &LossForecast) -> String {
    let listed = |names: fn(&Machine) -> &[String]| {
        let all: Vec<String> = forecast.machines.iter().flat_map(names).cloned().collect();
        some_of(&all, all.len() as u64)
    };
    let outcome = match (forecast.stopping, forecast.not_examined) {
        (0, 0) => "no volume would stop".to_owned(),
        (0, _) => "it is not known whether a volume would stop".to_owned(),
        (count, 0) => format!("{count} of {} would stop", volumes(forecast.volumes)),
        (count, _) => format!("at least {count} of {} would stop", volumes(forecast.volumes)),
    };
    let mut lines = vec![format!("Without {}, {outcome}.", listed(|one| std::slice::from_ref(&one.name)))];
    if forecast.not_examined > 0 {
        let left_out = volumes(forecast.not_examined);
        lines.push(format!(
            "This answer is partial: it leaves out {left_out}. Ask about fewer machines at once."
        ));
    }
    for group in &forecast.affected {
        let names = some_of(&group.names, group.count);
        lines.push(format!("  {} {}: {names}", volumes(group.count), describe(group.effect()).1));
    }
    let mut rows = vec![
        ("lost nodes", listed(|one| &one.nodes)),
        ("lost gateways", listed(|one| &one.gateways)),
        ("lost movers", listed(|one| &one.movers)),
        ("managers", managers(forecast)),
        ("room to heal", room(forecast)),
        ("to copy", copying(forecast)),
    ];
    rows.retain(|(_, text)| !text.is_empty());
    format!("{}\n\n{}", lines.join("\n"), fields(&rows))
}

fn managers(forecast: &LossForecast) -> String {
    let effect = match forecast.keeps_majority {
        true => "a majority",
        false => "no majority: no volume could be opened, changed or repaired",
    };
    format!("{} of {} left, {effect}", forecast.managers_left, forecast.managers)
}

/// Whether all copies that can be rebuilt have a place; `None` if not all were tried.
fn has_room(forecast: &LossForecast) -> Option<bool> {
    (forecast.unplaced_copies > 0 || is_complete(forecast)).then_some(forecast.unplaced_copies == 0)
}

fn is_complete(forecast: &LossForecast) -> bool {
    forecast.not_examined == 0 && forecast.unplanned_copies == 0
}

fn room(forecast: &LossForecast) -> String {
    let answer = match has_room(forecast) {
        Some(true) if forecast.rebuilt_copies == 0 => return String::new(),
        Some(true) if forecast.stopping > 0 => "yes, for the volumes that keep working".to_owned(),
        Some(true) => "yes".to_owned(),
        Some(false) if forecast.unplaced_bytes == 0 => "no".to_owned(),
        Some(false) => {
            let bound = if is_complete(forecast) { "" } else { "at least " };
            format!("no, {bound}{} would have no place", Size(forecast.unplaced_bytes))
        }
        None => {
            format!("not known: only the first {} were tried, and they fit", Size(forecast.rebuilt_bytes))
        }
    };
    format!("{answer} ({} free on the other nodes)", Size(forecast.free_bytes))
}

fn copying(forecast: &LossForecast) -> String {
    let when = match forecast {
        LossForecast { rebuilt_copies: 0, unplanned_copies: 0, not_examined: 0, .. } => {
            return "nothing".to_owned();
        }
        LossForecast { keeps_majority: false, .. } => "once the managers have a majority again".to_owned(),
        LossForecast { lacks_gateway: true, .. } => "once a gateway runs on another machine".to_owned(),
        LossForecast { is_outage: true, .. } => {
            "but only after `quoin node drain`, because so many silent machines look like an outage"
                .to_owned()
        }
        _ => format!("beginning after {}", human(Duration::from_millis(forecast.replace_after_ms))),
    };
    let bound = if forecast.not_examined > 0 { "at least" } else { "about" };
    format!("{bound} {}, {when}", Size(forecast.rebuilt_bytes.saturating_add(forecast.unplanned_bytes)))
}

fn shape(forecast: &LossForecast) -> Value {
    let machine = |Machine { name, nodes, managers, gateways, movers, .. }: &Machine| json!({ "name": name, "nodes": nodes, "managers": managers, "gateways": gateways, "movers": movers });
    let group = |group: &AffectedVolumes| json!({ "effect": describe(group.effect()).0, "count": group.count, "volumes": group.names });
    json!({
        "machines": Vec::from_iter(forecast.machines.iter().map(machine)),
        "complete": is_complete(forecast),
        "volumes": forecast.volumes,
        "stopping": forecast.stopping,
        "not_examined": forecast.not_examined,
        "affected": Vec::from_iter(forecast.affected.iter().map(group)),
        "managers": { "voters": forecast.managers, "left": forecast.managers_left, "majority": forecast.keeps_majority },
        "healing": {
            "has_room": has_room(forecast),
            "free_bytes": forecast.free_bytes,
            "rebuilt": { "copies": forecast.rebuilt_copies, "bytes": forecast.rebuilt_bytes },
            "unplaced": { "copies": forecast.unplaced_copies, "bytes": forecast.unplaced_bytes },
            "unplanned": { "copies": forecast.unplanned_copies, "bytes": forecast.unplanned_bytes },
            "after_ms": forecast.replace_after_ms,
            "needs_drain": forecast.is_outage,
            "needs_gateway": forecast.lacks_gateway,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_answer_promises_nothing() {
        let whole = LossForecast { rebuilt_copies: 1, ..LossForecast::default() };
        let promises = |forecast: &LossForecast| {
            let text = render(forecast);
            [text.contains("no volume would stop"), text.contains("yes"), shape(forecast)["complete"] == true]
        };
        assert_eq!(promises(&whole), [true; 3]);
        assert_eq!(promises(&LossForecast { unplanned_copies: 1, ..whole.clone() }), [true, false, false]);
        assert_eq!(promises(&LossForecast { not_examined: 1, ..whole }), [false; 3]);
    }
}
