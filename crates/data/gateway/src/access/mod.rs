//! Which iSCSI initiators ([`Rules`]) and NBD clients ([`NbdRules`]) may use which volumes. Nothing is allowed without
//! a rule.
//!
//! The shell reads the rules from files and keeps them up to date. CHAP itself is in `quoin_iscsi`.

mod nbd;
mod parse;
#[cfg(test)]
mod tests;

pub use nbd::{NbdClient, NbdRights, NbdRules, Origin};
pub use parse::Mistake;

use ipnet::IpNet;
use quoin_iscsi::{Authentication, Credentials};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// An initiator that requests access.
#[derive(Clone, Copy, Debug)]
pub struct Initiator<'a> {
    /// The iSCSI name that it claims, in lower case.
    pub name: &'a str,
    /// Where it connects from.
    pub address: IpAddr,
    /// The user whose secret it has proven to know.
    pub user: Option<&'a str>,
}

/// How an initiator may use a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    /// Whether writes are refused.
    pub read_only: bool,
    /// Whether writes may be answered before they are durable. The same for all initiators of a volume.
    pub write_back: bool,
}

/// The content of an access file. The default allows nothing.
#[derive(Default, Debug)]
pub struct Rules {
    /// `None`: with CHAP for the initiators that need it for any volume.
    discovery: Option<Discovery>,
    write_back: Vec<Pattern>,
    users: BTreeMap<String, Credentials>,
    allowed: Vec<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
enum Discovery {
    Chap,
    Open,
    Off,
}

/// A condition that is `None` holds for everybody. Each rule has at least one other.
#[derive(Debug)]
struct Rule {
    volumes: Vec<Pattern>,
    initiators: Option<Vec<Pattern>>,
    networks: Option<Vec<IpNet>>,
    users: Option<Vec<String>>,
    read_only: bool,
}

/// A name, or the beginning of names followed by `*`.
#[derive(Debug)]
struct Pattern(String);

fn matches(patterns: &[Pattern], name: &str) -> bool {
    patterns
        .iter()
        .any(|Pattern(text)| text.strip_suffix('*').map_or(text == name, |start| name.starts_with(start)))
}

fn contains(networks: &[IpNet], address: IpAddr) -> bool {
    // A socket for IPv6 shows IPv4 peers as ::ffff:a.b.c.d.
    networks.iter().any(|network| network.contains(&address.to_canonical()))
}

impl Rule {
    /// Whether the initiator's name and address fit.
    fn is_for(&self, initiator: Initiator<'_>) -> bool {
        self.initiators.as_ref().is_none_or(|names| matches(names, initiator.name))
            && self.networks.as_ref().is_none_or(|networks| contains(networks, initiator.address))
    }

    fn admits(&self, user: Option<&str>) -> bool {
        self.users.as_ref().is_none_or(|users| users.iter().any(|known| Some(known.as_str()) == user))
    }
}

impl Rules {
    fn rules_for(&self, initiator: Initiator<'_>) -> impl Iterator<Item = &Rule> {
        self.allowed.iter().filter(move |rule| rule.is_for(initiator))
    }

    /// What an initiator must prove to log in; `None` if no rule is for it. This does not depend on the target, so
    /// strangers do not learn which volumes exist.
    pub fn login(&self, initiator: Initiator<'_>) -> Option<Authentication> {
        let has_rule = |with_chap| self.rules_for(initiator).any(|rule| rule.users.is_some() == with_chap);
        match (has_rule(true), has_rule(false)) {
            (true, true) => Some(Authentication::Optional),
            (true, false) => Some(Authentication::Chap),
            (false, true) => Some(Authentication::None),
            (false, false) => None,
        }
    }

    /// The same for a discovery session.
    pub fn discovery(&self, initiator: Initiator<'_>) -> Option<Authentication> {
        match (self.discovery, self.login(initiator)?) {
            (Some(Discovery::Off), _) => None,
            (None | Some(Discovery::Open), Authentication::None) => Some(Authentication::None),
            (Some(Discovery::Open), _) => Some(Authentication::Optional),
            (None | Some(Discovery::Chap), _) => Some(Authentication::Chap),
        }
    }

    /// The secrets of a CHAP user.
    pub fn credentials(&self, user: &str) -> Option<Credentials> {
        self.users.get(user).cloned()
    }

    /// What the first rule that fits allows. `volume` must be the name that the managers have: the one in a target's
    /// name is whatever the initiator has put there.
    pub fn grant(&self, initiator: Initiator<'_>, volume: &str) -> Option<Grant> {
        let rule = self
            .rules_for(initiator)
            .find(|rule| rule.admits(initiator.user) && matches(&rule.volumes, volume))?;
        Some(Grant { read_only: rule.read_only, write_back: matches(&self.write_back, volume) })
    }

    /// Whether discovery shows a volume. Open discovery takes a name or address instead of CHAP, where a rule has one.
    pub fn lists(&self, initiator: Initiator<'_>, volume: &str) -> bool {
        let is_open = self.discovery == Some(Discovery::Open) && initiator.user.is_none();
        let mut rules = self.rules_for(initiator).filter(|rule| matches(&rule.volumes, volume));
        rules.any(|rule| {
            rule.admits(initiator.user) || (is_open && (rule.initiators.is_some() || rule.networks.is_some()))
        })
    }
}
