//! Q1: says what faults mean for the cluster's other users, and asks.

use super::Context;
use crate::command::confirm::insist;
use crate::failure::Failure;
use quoin_api::v1;
use quoin_drill::{Kind, Settings};

/// How many machines or volumes a line names.
const NAMED_MAX: usize = 20;

pub(super) async fn confirm(cx: &Context<'_>, settings: &Settings) -> Result<(), Failure> {
    let request = v1::ListVolumesRequest { without_segments: true, ..Default::default() };
    let in_use = cx.client.volumes(request, |volume| volume.serving_gateway().is_some()).await?;
    let text = text(settings, &cx.status, &in_use);
    if !cx.args.yes {
        return insist(&text, "Continue?").await;
    }
    if !cx.client.is_json() {
        eprintln!("{text}");
    }
    Ok(())
}

fn text(settings: &Settings, status: &v1::ClusterStatus, in_use: &[v1::Volume]) -> String {
    let kinds = settings.kinds.iter().map(|kind| kind.name());
    let mut machines = settings.chosen(status);
    machines.retain(|one| one.nodes.len() + one.managers.len() + one.gateways.len() > 0);
    let mut text = format!(
        "This causes faults ({}) on one machine at a time: {}.\n\
         Other volumes lose a copy meanwhile, so a real failure at the same time could stop them.\n",
        names(kinds),
        names(machines.iter().map(|machine| machine.name.as_str())),
    );
    let gateways = settings.gateways_at_risk(status);
    // Other volumes with fewer than three copies make the managers refuse the fault.
    let pauses = |volume: &&v1::Volume| {
        (volume.replicas == 2 && volume.min_replicas == 1)
            || gateways.iter().any(|gateway| volume.serving_gateway() == Some(gateway.as_str()))
    };
    let pausing = names(in_use.iter().filter(pauses).map(|volume| volume.name.as_str()));
    if !pausing.is_empty() {
        text += &format!(
            "These volumes may pause: {pausing}. Their clients may have to reconnect, and their pods may fail over.\n"
        );
    }
    if settings.kinds.contains(&Kind::Reboot) {
        text += "A reboot also ends everything else on its machine, without a shutdown.\n";
    }
    text
}

fn names<'a>(mut all: impl Iterator<Item = &'a str>) -> String {
    let first = all.by_ref().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    match all.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_volumes_that_will_pause_are_named() {
        let machine =
            |name: &str| v1::Machine { name: name.into(), gateways: vec![name.into()], ..Default::default() };
        let status =
            v1::ClusterStatus { machines: vec![machine("here"), machine("there")], ..Default::default() };
        let volume = |name: &str, gateway: &str, replicas| v1::Volume {
            name: name.into(),
            replicas,
            min_replicas: 1,
            attachment: Some(v1::Attachment { gateway: gateway.into(), ..Default::default() }),
            ..Default::default()
        };
        let volumes = [volume("near", "here", 3), volume("far", "there", 3), volume("pair", "there", 2)];
        let settings = Settings { kinds: vec![Kind::Kill], host: "here".into(), ..Settings::default() };
        let text = text(&settings, &status, &volumes);
        assert!(text.contains("may pause: near, pair."), "{text}");
    }
}
