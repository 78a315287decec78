//! Reads the text of an access file. No error quotes any of it, because a secret may be in the wrong place.

use super::{Discovery, Pattern, Rule, Rules};
use ipnet::IpNet;
use quoin_iscsi::{Credentials, Secret, TargetCredentials};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use toml::Spanned;

/// RFC 7143 9.2.1 asks for 96 bits, and Windows takes no more than 16 bytes.
const SECRET_BYTES: RangeInclusive<usize> = 12..=16;
/// The length of a text value (RFC 7143 6.1).
const USER_BYTES: RangeInclusive<usize> = 1..=255;

const SYNTAX_HINT: &str = r#"write each key once, and texts in straight quotes: name = "alice"; a text with \ or " needs 'single quotes'"#;
const LAYOUT_HINT: &str = r#"`discovery` and `write_back` come first, then [[user]] and [[allow]]; a text is "a", and a list ["a", "b"]"#;
const SECRET_HINT: &str = "`openssl rand -base64 12` makes a good one";

/// What is wrong in an access file.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct Mistake {
    line: usize,
    reason: String,
    /// What to do about it.
    pub hint: &'static str,
}

pub(super) type Word = Spanned<String>;
pub(super) type Words = Spanned<Vec<Word>>;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawFile {
    discovery: Option<Spanned<Discovery>>,
    write_back: Vec<Word>,
    user: Vec<RawUser>,
    allow: Vec<RawRule>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section [[user]]")]
struct RawUser {
    name: Word,
    secret: Word,
    target_user: Option<Word>,
    target_secret: Option<Word>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section [[allow]]")]
struct RawRule {
    volumes: Words,
    initiators: Option<Words>,
    networks: Option<Words>,
    users: Option<Words>,
    #[serde(default)]
    read_only: bool,
}

impl Rules {
    /// Reads the text of an access file.
    ///
    /// # Errors
    /// The first mistake in it.
    pub fn parse(text: &str) -> Result<Self, Mistake> {
        let source = Source(text);
        let written: RawFile = source.written(LAYOUT_HINT)?;
        let users = source.users(&written.user)?;
        if let Some(discovery) = &written.discovery
            && *discovery.get_ref() == Discovery::Chap
            && users.is_empty()
        {
            return source.refuse(discovery, "discovery needs CHAP, but there is no user", "add a [[user]]");
        }
        Ok(Self {
            discovery: written.discovery.map(Spanned::into_inner),
            write_back: written
                .write_back
                .iter()
                .map(|word| source.volume(word))
                .collect::<Result<_, _>>()?,
            allowed: written.allow.iter().map(|rule| source.rule(rule, &users)).collect::<Result<_, _>>()?,
            users,
        })
    }
}

/// The whole text, in which the lines of mistakes are counted.
pub(super) struct Source<'a>(pub(super) &'a str);

impl Source<'_> {
    fn mistake(&self, offset: usize, reason: &str, hint: &'static str) -> Mistake {
        let line = 1 + self.0.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        Mistake { line, reason: reason.to_owned(), hint }
    }

    pub(super) fn refuse<T, U>(
        &self,
        at: &Spanned<T>,
        reason: &str,
        hint: &'static str,
    ) -> Result<U, Mistake> {
        Err(self.mistake(at.span().start, reason, hint))
    }

    pub(super) fn written<T: DeserializeOwned>(&self, layout_hint: &'static str) -> Result<T, Mistake> {
        let offset = |error: &toml::de::Error| error.span().map_or(0, |span| span.start);
        let document = toml::Deserializer::parse(self.0).map_err(|error| self.bad_syntax(offset(&error)))?;
        T::deserialize(document)
            .map_err(|error| self.mistake(offset(&error), &without_quotation(error.message()), layout_hint))
    }

    fn bad_syntax(&self, offset: usize) -> Mistake {
        let mistake = self.mistake(offset, "this is not valid TOML", SYNTAX_HINT);
        let is_invisible = |letter: char| letter.is_whitespace() && !" \t".contains(letter);
        if self.0.lines().nth(mistake.line - 1).is_some_and(|line| line.contains(is_invisible)) {
            return self.mistake(
                offset,
                "it has an unusual kind of space or line break",
                "type the line again",
            );
        }
        mistake
    }

    fn users(&self, written: &[RawUser]) -> Result<BTreeMap<String, Credentials>, Mistake> {
        let mut users = BTreeMap::new();
        for user in written {
            let credentials =
                Credentials { secret: self.secret(&user.secret)?, target: self.target(user, written)? };
            if users.insert(self.user_name(&user.name)?, credentials).is_some() {
                return self.refuse(&user.name, "another user has this name", "remove or rename one of them");
            }
        }
        Ok(users)
    }

    fn target(&self, user: &RawUser, all: &[RawUser]) -> Result<Option<TargetCredentials>, Mistake> {
        match (&user.target_user, &user.target_secret) {
            (None, None) => Ok(None),
            // RFC 7143 9.2.1: otherwise the gateway could be made to answer its own challenges.
            (_, Some(secret)) if all.iter().any(|other| other.secret.get_ref() == secret.get_ref()) => {
                self.refuse(secret, "a `target_secret` must differ from every user's `secret`", SECRET_HINT)
            }
            (Some(name), Some(secret)) => {
                Ok(Some(TargetCredentials { name: self.user_name(name)?, secret: self.secret(secret)? }))
            }
            (Some(half), None) | (None, Some(half)) => self.refuse(
                half,
                "mutual CHAP needs `target_user` and `target_secret`",
                "give both or neither",
            ),
        }
    }

    fn secret(&self, word: &Word) -> Result<Secret, Mistake> {
        let bytes = word.get_ref().as_bytes();
        match Secret::new(bytes) {
            Ok(secret) if SECRET_BYTES.contains(&bytes.len()) => Ok(secret),
            _ => self.refuse(word, "a secret must have 12 to 16 bytes", SECRET_HINT),
        }
    }

    fn user_name(&self, word: &Word) -> Result<String, Mistake> {
        let name = word.get_ref();
        if !USER_BYTES.contains(&name.len()) || name.contains(char::is_control) {
            return self.refuse(word, "this is not a user's name", "write 1 to 255 bytes on one line");
        }
        Ok(name.clone())
    }

    fn rule(&self, written: &RawRule, known: &BTreeMap<String, Credentials>) -> Result<Rule, Mistake> {
        let RawRule { volumes, initiators, networks, users, read_only } = written;
        if initiators.is_none() && networks.is_none() && users.is_none() {
            let hint = r#"add `users`, `networks` or `initiators`; initiators = ["*"] allows everybody"#;
            return self.refuse(volumes, "the rule does not say who may use these volumes", hint);
        }
        let user = |source: &Self, word: &Word| match known.contains_key(word.get_ref()) {
            true => Ok(word.get_ref().clone()),
            false => source.refuse(word, "there is no such user", "add a [[user]] with exactly this `name`"),
        };
        Ok(Rule {
            volumes: self.list(volumes, Self::volume)?,
            initiators: initiators.as_ref().map(|words| self.list(words, Self::initiator)).transpose()?,
            networks: networks.as_ref().map(|words| self.list(words, Self::network)).transpose()?,
            users: users.as_ref().map(|words| self.list(words, user)).transpose()?,
            read_only: *read_only,
        })
    }

    /// An empty list is valid, and fits nobody: removing the last name from a rule must take effect.
    pub(super) fn list<W, T>(
        &self,
        words: &Spanned<Vec<W>>,
        read: impl Fn(&Self, &W) -> Result<T, Mistake>,
    ) -> Result<Vec<T>, Mistake> {
        words.get_ref().iter().map(|word| read(self, word)).collect()
    }

    pub(super) fn volume(&self, word: &Word) -> Result<Pattern, Mistake> {
        let text = word.get_ref();
        if !is_pattern(text, |letter| letter.is_ascii_alphanumeric() || "._-:/".contains(letter)) {
            let hint = r#"write for example ["vol1", "db-*"], with `*` only at the end"#;
            return self.refuse(word, "this is not a volume's name", hint);
        }
        Ok(Pattern(text.clone()))
    }

    fn initiator(&self, word: &Word) -> Result<Pattern, Mistake> {
        let text = word.get_ref();
        let is_name = is_pattern(text, |letter| !letter.is_whitespace() && !"*,=".contains(letter));
        if !is_name || network(text).is_some() {
            let hint = r#"write for example "iqn.1993-08.org.debian:01:*"; addresses belong in `networks`"#;
            return self.refuse(word, "this is not an initiator's name", hint);
        }
        Ok(Pattern(text.to_lowercase()))
    }

    pub(super) fn network(&self, word: &Word) -> Result<IpNet, Mistake> {
        let hint = r#"write for example ["10.1.0.0/16", "10.2.0.7", "fd00::/64"]"#;
        match network(word.get_ref()) {
            Some(network) if network == network.trunc() => Ok(network),
            Some(_) => self.refuse(word, "this could mean one address or its whole network", hint),
            None => self.refuse(word, "this is not an IP address or network", hint),
        }
    }
}

pub(super) fn is_pattern(text: &str, allows: impl Fn(char) -> bool) -> bool {
    !text.is_empty() && text.strip_suffix('*').unwrap_or(text).chars().all(allows)
}

fn network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| Some(text.parse::<IpAddr>().ok()?.to_canonical().into()))
}

/// Of one of serde's messages, only what it expected and not what it found.
fn without_quotation(message: &str) -> String {
    if let Some(key) = message.strip_prefix("missing field ") {
        return format!("this section lacks {key}");
    }
    let what = if message.starts_with("unknown field") { "unknown key" } else { "wrong value" };
    match message.rsplit_once(", expected ") {
        Some((_, "a sequence")) => format!("{what}, expected a list or [[double brackets]]"),
        Some((_, expected)) => format!("{what}, expected {expected}"),
        None => what.to_owned(),
    }
}
