//! The rules for NBD clients, and what their file has in place of initiators and CHAP users. The shell finds out who a
//! client is, and which volume an export belongs to.

use super::parse::{Source, Word, Words, is_pattern};
use super::{Mistake, Pattern, contains, matches};
use ipnet::IpNet;
use serde::Deserialize;
use std::net::IpAddr;
use toml::Spanned;

const LAYOUT_HINT: &str =
    r#"the file has only [[allow]] sections; a list is ["a", "b"], and a switch is true or false"#;

/// Where an NBD client connects from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// This address, over TCP.
    Network(IpAddr),
    /// A Unix socket, with the client's user id if the system tells it.
    Unix(Option<u32>),
}

/// An NBD client that requests access. Only what is proven belongs here.
#[derive(Clone, Debug)]
pub struct NbdClient {
    /// Where it connects from.
    pub origin: Origin,
    /// The names in its certificate.
    pub certificate_names: Vec<String>,
    /// The name of its pre-shared key.
    pub psk_identity: Option<String>,
}

/// What a client may do with a volume, or does, besides reading it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NbdRights {
    /// Changing it.
    pub writes: bool,
    /// Reading its snapshots, their names, and what has changed since them.
    pub snapshots: bool,
    /// Having a write cache, although it would not learn of lost writes (rule U8).
    pub write_back: bool,
}

impl NbdRights {
    /// Whether these rights include all that are `needed`.
    pub fn cover(self, needed: Self) -> bool {
        (self.writes || !needed.writes)
            && (self.snapshots || !needed.snapshots)
            && (self.write_back || !needed.write_back)
    }
}

/// The content of an NBD access file. The default allows nothing.
#[derive(Default, Debug)]
pub struct NbdRules(Vec<Rule>);

/// A condition that is `None` holds for everybody. Each rule has at least one other.
#[derive(Debug)]
struct Rule {
    volumes: Vec<Pattern>,
    certificates: Option<Vec<Pattern>>,
    psk_identities: Option<Vec<Pattern>>,
    networks: Option<Vec<IpNet>>,
    unix_users: Option<Vec<u32>>,
    /// `false` fits nobody, like an empty list. If it meant TCP, switching a rule off would open it to the network.
    unix_socket: Option<bool>,
    rights: NbdRights,
}

impl Rule {
    fn is_for(&self, client: &NbdClient) -> bool {
        let fits_origin = match client.origin {
            Origin::Network(address) => {
                self.unix_socket.is_none()
                    && self.unix_users.is_none()
                    && self.networks.as_ref().is_none_or(|networks| contains(networks, address))
            }
            Origin::Unix(user) => {
                self.networks.is_none()
                    && self.unix_socket != Some(false)
                    && self.unix_users.as_ref().is_none_or(|users| user.is_some_and(|id| users.contains(&id)))
            }
        };
        let has_one = |patterns: Option<&[Pattern]>, names: &[String]| {
            patterns.is_none_or(|patterns| names.iter().any(|name| matches(patterns, name)))
        };
        fits_origin
            && has_one(self.certificates.as_deref(), &client.certificate_names)
            && has_one(self.psk_identities.as_deref(), client.psk_identity.as_slice())
    }
}

impl NbdRules {
    /// Reads the text of an access file. `passwd` is the text of `/etc/passwd`, for the users that it names.
    ///
    /// # Errors
    /// The first mistake in it.
    pub fn parse(text: &str, passwd: &str) -> Result<Self, Mistake> {
        let source = Source(text);
        let written: RawFile = source.written(LAYOUT_HINT)?;
        written.allow.iter().map(|rule| source.nbd_rule(rule, passwd)).collect::<Result<_, _>>().map(Self)
    }

    /// What the first rule that fits allows. `volume` must be the name that the managers have, not an export's name.
    pub fn grant(&self, client: &NbdClient, volume: &str) -> Option<NbdRights> {
        self.0
            .iter()
            .find(|rule| matches(&rule.volumes, volume) && rule.is_for(client))
            .map(|rule| rule.rights)
    }
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawFile {
    allow: Vec<RawRule>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section [[allow]]")]
struct RawRule {
    volumes: Words,
    certificates: Option<Words>,
    psk_identities: Option<Words>,
    networks: Option<Words>,
    unix_users: Option<Spanned<Vec<Spanned<RawUser>>>>,
    unix_socket: Option<bool>,
    #[serde(default)]
    read_only: bool,
    /// Off unless it is asked for, because snapshots still have what was deleted from the volume.
    #[serde(default)]
    snapshots: bool,
    #[serde(default)]
    write_back: bool,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum RawUser {
    Id(u32),
    Name(String),
}

impl Source<'_> {
    fn nbd_rule(&self, written: &RawRule, passwd: &str) -> Result<Rule, Mistake> {
        let RawRule {
            volumes,
            certificates,
            psk_identities,
            networks,
            unix_users,
            unix_socket,
            read_only,
            snapshots,
            write_back,
        } = written;
        let is_local = unix_users.is_some() || unix_socket.is_some();
        if !is_local && networks.is_none() && certificates.is_none() && psk_identities.is_none() {
            let hint = "add `certificates`, `psk_identities`, `networks`, `unix_users` or `unix_socket`";
            return self.refuse(volumes, "the rule does not say who may use these volumes", hint);
        }
        if (is_local && networks.is_some()) || (certificates.is_some() && psk_identities.is_some()) {
            let hint =
                "write a rule for each kind of client: Unix socket or network, certificate or shared key";
            return self.refuse(volumes, "no client can meet all conditions of this rule", hint);
        }
        let user = |source: &Self, user: &Spanned<RawUser>| source.unix_user(user, passwd);
        Ok(Rule {
            volumes: self.list(volumes, Self::volume)?,
            certificates: certificates
                .as_ref()
                .map(|words| self.list(words, Self::client_name))
                .transpose()?,
            psk_identities: psk_identities
                .as_ref()
                .map(|words| self.list(words, Self::client_name))
                .transpose()?,
            networks: networks.as_ref().map(|words| self.list(words, Self::network)).transpose()?,
            unix_users: unix_users.as_ref().map(|words| self.list(words, user)).transpose()?,
            unix_socket: *unix_socket,
            rights: NbdRights { writes: !*read_only, snapshots: *snapshots, write_back: *write_back },
        })
    }

    fn client_name(&self, word: &Word) -> Result<Pattern, Mistake> {
        if !is_pattern(word.get_ref(), |letter| !letter.is_control() && letter != '*') {
            let hint = r#"write for example ["alice", "host-*"], with `*` only at the end"#;
            return self.refuse(word, "this is not a client's name", hint);
        }
        Ok(Pattern(word.get_ref().clone()))
    }

    fn unix_user(&self, user: &Spanned<RawUser>, passwd: &str) -> Result<u32, Mistake> {
        let id = match user.get_ref() {
            RawUser::Id(id) => Some(*id),
            RawUser::Name(name) => user_id(passwd, name),
        };
        match id {
            Some(id) => Ok(id),
            None => self.refuse(user, "/etc/passwd has no such user", "write the user's id, without quotes"),
        }
    }
}

/// A line of `passwd` begins with `name:password:id:`.
fn user_id(passwd: &str, name: &str) -> Option<u32> {
    let line = passwd.lines().find(|line| line.split(':').next() == Some(name))?;
    line.split(':').nth(2)?.parse().ok()
}

#[cfg(test)]
mod tests;
