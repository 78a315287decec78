//! What to do with a login for a volume that another gateway has.
//!
//! The initiator is sent there. If it is back soon, and the owner has seen no login since, it cannot reach the owner.
//! Then this gateway takes the volume over, unless others use it there: the volume would bounce between them. Nobody
//! is sent to an owner that seems gone, or that reports that it has lost this initiator and all others, because each
//! failed attempt makes an initiator wait longer.

use quoin_api::v1;
use quoin_types::{Epoch, IscsiUsage, Moment, VolumeId};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// How long a redirect is remembered. An initiator comes back only when its login has timed out, after 15 to 30 s.
const REMEMBER: Duration = Duration::from_secs(60);
/// How long a volume is not taken over again.
const TAKEN_FOR: Duration = Duration::from_secs(10);
/// The most failed redirects that are reported.
const REPORTED_MAX: usize = 16;
/// How long an initiator may take to log in at the owner, and the owner to report that. A login that comes sooner may
/// be for a second session.
const ARRIVAL_MAX: Duration = Duration::from_secs(1);
/// The most redirects that are remembered.
const REMEMBERED_MAX: usize = 4096;

/// The gateway that has a volume, or is about to get it, as the cluster managers describe it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Owner {
    /// The volume's last epoch.
    pub epoch: Epoch,
    /// Who uses the volume there; `None` if the gateway does not have it yet.
    pub usage: Option<IscsiUsage>,
    /// The time since its last report.
    pub silent: Duration,
    /// Whether its report is overdue, or its portal refuses connections. The managers take longer to notice that.
    pub seems_gone: bool,
}

impl Owner {
    /// The owner that a redirect names, if gateways report at this interval.
    pub fn new(redirect: &v1::Redirect, heartbeat: Duration) -> Self {
        let (usage, silent) =
            (redirect.usage.clone().map(IscsiUsage::from), Duration::from_millis(redirect.silent_ms));
        Self { epoch: Epoch(redirect.epoch), usage, silent, seems_gone: silent > heartbeat * 3 / 2 }
    }
}

/// What becomes of a login.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Send the initiator to the owner.
    Redirect,
    /// Attach the volume here, if [`Owner::epoch`] is still its last one.
    TakeOver,
    /// Ask the cluster managers again in a moment.
    Wait,
}

/// The recent redirects of a gateway.
#[derive(Default, Debug)]
pub struct Redirects {
    sent: BTreeMap<(VolumeId, String), Sent>,
    /// When volumes were taken over. Gateways with a firewall between them seem gone to each other for ever.
    taken: BTreeMap<VolumeId, Moment>,
}

#[derive(Debug)]
struct Sent {
    at: Moment,
    /// The epoch, and the number of logins in it.
    progress: (Epoch, Option<u64>),
    /// Whether the one before it led to no login.
    is_repeated: bool,
}

impl Redirects {
    /// Decides about an authenticated login.
    pub fn decide(&mut self, initiator: &str, volume: VolumeId, owner: &Owner, now: Moment) -> Verdict {
        self.sent.retain(|_, sent| now < sent.at + REMEMBER);
        self.taken.retain(|_, at| now < *at + TAKEN_FOR);
        let key = (volume, initiator.to_owned());
        let progress = (owner.epoch, owner.usage.as_ref().map(|usage| usage.logins));
        let failed = self.sent.get(&key).filter(|sent| sent.progress == progress);
        // One login that breaks must not undo a planned move, so a successor gets a second chance.
        let is_second_chance = owner.usage.is_none() && failed.is_some_and(|sent| !sent.is_repeated);
        let is_repeated = failed.is_some();
        let failed_for = failed.filter(|_| !is_second_chance).map(|sent| now.since(sent.at));
        let usage = owner.usage.as_ref();
        let is_alone =
            usage.is_none_or(|usage| usage.is_cut_off || usage.sole_initiator.as_deref() == Some(initiator));
        let is_lost =
            usage.is_some_and(|usage| usage.is_cut_off && usage.silent.iter().any(|name| name == initiator));
        let may_take = is_alone && !self.taken.contains_key(&volume);
        if may_take && (owner.seems_gone || is_lost || failed_for.is_some_and(|time| time >= ARRIVAL_MAX)) {
            self.sent.remove(&key);
            self.taken.insert(volume, now);
            return Verdict::TakeOver;
        }
        // An owner that has been silent ever since may be dead.
        if failed_for.is_some_and(|time| may_take || owner.silent >= time) {
            return Verdict::Wait;
        }
        if self.sent.len() == REMEMBERED_MAX {
            self.sent.pop_first();
        }
        self.sent.insert(key, Sent { at: now, progress, is_repeated });
        if owner.seems_gone && failed_for.is_none() { Verdict::Wait } else { Verdict::Redirect }
    }

    /// The initiators that keep coming back, for the status.
    pub fn failed(&self, now: Moment) -> Vec<v1::FailedRedirect> {
        let failed = self.sent.iter().filter(|(_, sent)| sent.is_repeated && now < sent.at + REMEMBER);
        let failed = failed.filter_map(|((volume, initiator), Sent { progress: (epoch, logins), .. })| {
            Some(v1::FailedRedirect {
                volume: volume.0,
                initiator: initiator.clone(),
                epoch: epoch.0,
                logins: (*logins)?,
            })
        });
        failed.take(REPORTED_MAX).collect()
    }
}

/// The first of the addresses that share the longest prefix with the initiator's. With a network for each path, that
/// keeps each session on its own.
pub fn nearest(addresses: &[String], initiator: IpAddr) -> Option<&String> {
    let shared_bits = |address: &str| match (address.parse::<SocketAddr>().map(|it| it.ip()), initiator) {
        (Ok(IpAddr::V4(one)), IpAddr::V4(other)) => Some((one.to_bits() ^ other.to_bits()).leading_zeros()),
        (Ok(IpAddr::V6(one)), IpAddr::V6(other)) => Some((one.to_bits() ^ other.to_bits()).leading_zeros()),
        (Ok(_), _) => None,
        // A host name may resolve to either family.
        (Err(_), _) => Some(0),
    };
    addresses.iter().min_by_key(|address| Reverse(shared_bits(address)))
}
