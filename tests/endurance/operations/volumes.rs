//! Changes of a volume's size, copies, gateway and protocol.

use crate::Outcome;
use crate::rack::{GATEWAYS, INITIATOR, POOL};
use crate::site::{copies, export, list, text};
use crate::timeline::{Setback, require};
use crate::volume::{PLAN, TAIL_BLOCKS, Volume};
use quoin_e2e::{Qemu, iscsi};
use quoin_load::{BLOCK, Plan};
use quoin_types::random::Random;

const SEGMENT_BYTES: u64 = 16 << 30;

/// The first growth adds a segment, and puts the new client on both sides of the border.
pub(super) fn grow(volume: &mut Volume<'_>, _: &mut Random) -> Outcome {
    let tail_bytes = TAIL_BLOCKS * BLOCK as u64;
    let size = (volume.size_bytes + tail_bytes).max(SEGMENT_BYTES + tail_bytes / 2);
    let line = format!("volume resize {} --size {size}", volume.name);
    volume
        .site
        .ensure(&line, &format!("volume show {}", volume.name), |shown| shown["size_bytes"] == size)?;
    // A gateway that is cut off learns it later.
    volume.site.timeline.until("the new size", || {
        let seen = export(volume.gateway, &volume.name).open()?.size_bytes();
        require(seen == size, seen)
    })?;
    volume.size_bytes = size;
    volume.add_tail(PLAN)
}

pub(super) fn move_copy(volume: &mut Volume<'_>, random: &mut Random) -> Outcome {
    let site = volume.site;
    let show = format!("volume show {}", volume.name);
    let before = site.watch(&show, Ok)?;
    let copy = random.pick(&Vec::from_iter(copies(&before).filter(|copy| copy["role"] == "voter")));
    let nodes = site.watch("node list", Ok)?;
    let node =
        list(&nodes["nodes"]).iter().find(|node| node["id"] == copy["node"]).expect("a copy has a node");
    let line = format!("volume move {} --from {}", volume.name, text(&node["name"]));
    site.ensure(&line, &show, |shown| copies(shown).all(|other| other["id"] != copy["id"]))
}

/// To the second pool and back, each time until no copy is left behind.
pub(super) fn move_between_pools(volume: &mut Volume<'_>, _: &mut Random) -> Outcome {
    let site = volume.site;
    let nodes = site.watch("node list", Ok)?;
    for pool in [POOL, "default"] {
        site.run(&format!("volume set {} --pool {pool}", volume.name))?;
        site.watch(&format!("volume show {}", volume.name), |shown| {
            let is_there = |copy: &serde_json::Value| {
                list(&nodes["nodes"]).iter().any(|node| node["id"] == copy["node"] && node["pool"] == pool)
            };
            require(shown["relocation"].is_null() && copies(&shown).all(is_there), &shown["relocation"])
        })?;
        site.timeline.count("moves between pools completed", 1);
        volume.work()?;
    }
    Ok(())
}

pub(super) fn change_gateways(volume: &mut Volume<'_>, _: &mut Random) -> Outcome {
    let content = volume.stop()?;
    volume.resume(&content, volume.other_gateway())
}

/// QEMU logs in at the first gateway, and is handed over to the second.
pub(super) fn use_iscsi(volume: &mut Volume<'_>, random: &mut Random) -> Outcome {
    // QEMU repeats writes when it reconnects, and iSCSI does not tell of lossy attachments.
    let plan = Plan { is_shared: false, fua_of_ten: 10, trims_of_ten: 0, ..PLAN };
    let site = volume.site;
    let content = volume.stop()?;
    let target = site.watch(&format!("volume show {}", volume.name), |shown| {
        let clients = shown["attachment"]["clients"].as_u64().unwrap_or(0);
        require(clients == 0, "it still has clients")?;
        Ok(text(&shown["iscsi"]["target_name"]).to_owned())
    })?;
    let disk = iscsi::Disk { portal: site.portal, target };
    let qemu = site
        .timeline
        .until("a login", || Qemu::try_over_iscsi(&disk, INITIATOR).map_err(Setback::Transient))?;
    volume.resume_at(&content, export(qemu.address, Qemu::EXPORT), plan)?;
    volume.snapshot(&[], random)?;
    site.run(&format!("volume hand-over {} --to {}", volume.name, GATEWAYS[1]))?;
    volume.work()?;
    let content = volume.stop()?;
    qemu.stop();
    volume.resume(&content, site.gateways[1])
}
