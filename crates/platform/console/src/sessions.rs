//! Logging in: a link with a code that works once is exchanged for a cookie.

use crate::Trouble;
use crate::http::{Address, secret};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use quoin_api::v1::Delegation;
use quoin_identity::{Credentials, DELEGATION_LASTS, Peer};
use quoin_os::clock;
use quoin_rpc::Managers;
use quoin_types::Moment;
use quoin_types::identity::{Principal, Role};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq;

/// For how long the link to a shared console can be used.
pub const LINK_LASTS: Duration = Duration::from_secs(300);
/// The most sessions of one person. A further one ends their oldest.
const SESSIONS_MAX: usize = 32;
/// The most used links of one person that are remembered until they expire.
const LINKS_MAX: usize = 256;
/// The most confirmations of one session that are remembered.
const CONFIRMATIONS_MAX: usize = 32;

/// Who may log in, and in whose name they act.
pub enum Access {
    /// Whoever has the link acts with the console's own identity. The function is given the next link whenever one was used.
    Local(Box<dyn Fn(&str) + Send + Sync>),
    /// People sign their own links, and act in their own names.
    Shared,
}

pub(crate) struct Session {
    pub(crate) cookie: String,
    /// Every form that changes something must have it.
    pub(crate) form_token: String,
    /// Empty in an open cluster.
    pub(crate) name: String,
    pub(crate) is_admin: bool,
    /// For actions.
    pub(crate) managers: Managers,
    /// The outcome of the last action, until a page has shown it.
    pub(crate) outcome: Mutex<Option<String>>,
    /// The last confirmations that were sent, by their random parts, the oldest first.
    confirmations: Mutex<VecDeque<(String, Confirmation)>>,
    person: Option<Peer>,
    began: Moment,
}

/// The outcome of an action that was confirmed. It is locked while the action runs.
pub(crate) type Confirmation = Arc<tokio::sync::Mutex<Option<Result<String, Trouble>>>>;

impl Session {
    /// A second click sends the same form, and so gets the same one.
    pub(crate) fn confirmation(&self, once: &str) -> Confirmation {
        let mut all = self.confirmations.lock();
        if let Some((_, known)) = all.iter().find(|(key, _)| key == once && !once.is_empty()) {
            return Arc::clone(known);
        }
        if all.len() == CONFIRMATIONS_MAX {
            all.pop_front();
        }
        let new = Confirmation::default();
        all.push_back((once.to_owned(), Arc::clone(&new)));
        new
    }
}

#[derive(Default)]
struct State {
    /// The oldest first.
    sessions: VecDeque<Arc<Session>>,
    local_code: String,
    /// For each person, the random parts of their used links, and when those were made.
    used: BTreeMap<Principal, Vec<(Vec<u8>, u64)>>,
}

pub(crate) struct Sessions {
    access: Access,
    address: Address,
    managers: Managers,
    started_unix_ms: u64,
    state: Mutex<State>,
}

pub(crate) fn is_same(a: &str, b: &str) -> bool {
    a.as_bytes().ct_eq(b.as_bytes()).into()
}

/// Makes the link with which a person logs in to the shared console that has this identity and address.
pub fn sign_link(person: &Credentials, console: &Principal, address: &Address) -> Result<String, Trouble> {
    link_at(person, console, address, clock::unix_ms())
}

fn link_at(
    person: &Credentials,
    console: &Principal,
    address: &Address,
    created_unix_ms: u64,
) -> Result<String, Trouble> {
    let terms = Delegation {
        holder: console.to_string(),
        url: address.to_string(),
        created_unix_ms,
        random: secret()?.into(),
    };
    let signed = person.delegate(&terms).map_err(|error| Trouble::new(error.to_string()))?;
    Ok(format!("{address}/#{}", URL_SAFE_NO_PAD.encode(signed)))
}

impl Sessions {
    pub(crate) fn new(access: Access, address: Address, managers: Managers) -> Result<Self, Trouble> {
        let state = Mutex::new(State { local_code: secret()?, ..State::default() });
        Ok(Self { access, address, managers, started_unix_ms: clock::unix_ms(), state })
    }

    /// The link that logs in to a local console now. Browsers send the part after `#` to nobody.
    pub(crate) fn local_link(&self) -> Option<String> {
        matches!(self.access, Access::Local(_))
            .then(|| format!("{}/#{}", self.address, self.state.lock().local_code))
    }

    /// The command that prints a link, if this is a shared console.
    pub(crate) fn login_command(&self) -> Option<String> {
        let name = self
            .managers
            .security()
            .credentials()
            .filter(|_| matches!(self.access, Access::Shared))?
            .principal()
            .name
            .clone();
        let name = if name == "console" {
            String::new()
        } else {
            format!(" --name {}", shlex::try_quote(&name).ok()?)
        };
        Some(format!("quoin console login --url {}{name}", self.address))
    }

    /// `link` may also be just the code.
    pub(crate) fn log_in(&self, link: &str) -> Result<Arc<Session>, Trouble> {
        // A pasted link may have been broken into lines, or come with its quotes.
        let is_foreign = |character: char| !character.is_ascii_alphanumeric() && !"-_".contains(character);
        let code = &link.rsplit('#').next().unwrap_or_default().replace(is_foreign, "");
        let (principal, managers, person) = match &self.access {
            Access::Local(announce) => {
                self.use_local_code(code)?;
                announce(&self.local_link().unwrap_or_default());
                (
                    self.managers.security().credentials().map(|own| own.principal().clone()),
                    self.managers.clone(),
                    None,
                )
            }
            Access::Shared => {
                let signed =
                    URL_SAFE_NO_PAD.decode(code).map_err(|_| Trouble::new("This link is not complete."))?;
                let person = self.use_delegation(&signed)?;
                (Some(person.certified.principal.clone()), self.managers.on_behalf_of(&signed), Some(person))
            }
        };
        let session = Arc::new(Session {
            cookie: secret()?,
            form_token: secret()?,
            name: principal.as_ref().map(Principal::to_string).unwrap_or_default(),
            is_admin: principal.is_none_or(|principal| principal.role == Role::Admin),
            managers,
            outcome: Mutex::default(),
            confirmations: Mutex::default(),
            person,
            began: clock::now(),
        });
        let sessions = &mut self.state.lock().sessions;
        let own: Vec<usize> = (0..sessions.len()).filter(|at| sessions[*at].name == session.name).collect();
        if own.len() >= SESSIONS_MAX {
            sessions.remove(own[0]);
        }
        sessions.push_back(session.clone());
        Ok(session)
    }

    fn use_local_code(&self, code: &str) -> Result<(), Trouble> {
        let mut state = self.state.lock();
        if !is_same(code, &state.local_code) {
            return Err(Trouble::new("This link has been used already, or belongs to another console."));
        }
        state.local_code = secret()?;
        Ok(())
    }

    fn use_delegation(&self, signed: &[u8]) -> Result<Peer, Trouble> {
        let (security, now) = (self.managers.security(), clock::unix_ms());
        let own = security
            .credentials()
            .ok_or_else(|| Trouble::new("This console has not joined its cluster yet."))?;
        let verified = security.trust().verify_delegation(signed, own.principal(), now);
        let verified = verified.map_err(|error| Trouble::new(format!("This link is not valid: {error}.")))?;
        let (terms, mut state) = (verified.terms, self.state.lock());
        let is_young = |created: u64| Duration::from_millis(now.saturating_sub(created)) <= LINK_LASTS;
        let used = state.used.entry(verified.person.certified.principal.clone()).or_default();
        used.retain(|(_, created)| is_young(*created));
        let refusal = if terms.url != self.address.to_string() {
            format!("This link was made for {}, and this console is {}.", terms.url, self.address)
        } else if !is_young(terms.created_unix_ms) {
            "This link has expired. If it is new, check the clocks.".to_owned()
        } else if terms.created_unix_ms < self.started_unix_ms {
            // The process before this one may have accepted it.
            "This link was made before the console was started.".to_owned()
        } else if used.iter().any(|(random, _)| *random == terms.random) {
            "This link has been used already.".to_owned()
        } else if used.len() >= LINKS_MAX {
            "You have logged in too often. Try again in five minutes.".to_owned()
        } else {
            used.push((terms.random, terms.created_unix_ms));
            return Ok(verified.person);
        };
        Err(Trouble::new(refusal))
    }

    /// The session with one of these cookies, unless it is too old or its person was revoked.
    pub(crate) fn find(&self, cookies: &[&str]) -> Option<Arc<Session>> {
        let (trust, now, sessions) =
            (self.managers.security().trust(), clock::now(), &mut self.state.lock().sessions);
        sessions.retain(|session| {
            now.since(session.began) < DELEGATION_LASTS
                && session.person.as_ref().is_none_or(|person| trust.still_trusts(person).is_ok())
        });
        sessions.iter().find(|session| cookies.iter().any(|cookie| is_same(cookie, &session.cookie))).cloned()
    }

    pub(crate) fn log_out(&self, session: &Arc<Session>) {
        self.state.lock().sessions.retain(|other| !Arc::ptr_eq(other, session));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_identity::{Authority, IdentityFile, Trust};
    use quoin_types::identity::Certified;

    fn member(authority: &Authority, principal: &str) -> (Credentials, Trust) {
        let mut file = IdentityFile::generate().unwrap();
        let certified = Certified {
            principal: principal.parse().unwrap(),
            serial: 1,
            public_key: file.key.public().to_vec(),
        };
        file.certificate = Some(authority.sign(&certified).unwrap());
        file.notes.trust = Some(Trust::of([authority.to_message().certificate]).unwrap().message().clone());
        let (credentials, trust) = file.open().unwrap();
        (credentials.unwrap(), trust)
    }

    #[tokio::test]
    async fn a_shared_console_accepts_only_fresh_links_that_people_of_its_cluster_made_for_it() {
        let [ours, theirs] =
            [(); 2].map(|()| Authority::from_pem(Authority::generate().unwrap().as_bytes()).unwrap());
        let (managers, (own, trust)) =
            (Managers::new(&["127.0.0.1:1".to_owned()]).unwrap(), member(&ours, "read-only/console"));
        managers.security().set((Some(own), trust));
        let mut sessions = Sessions::new(Access::Shared, "https://a".parse().unwrap(), managers).unwrap();
        sessions.started_unix_ms -= 60_000;
        let link = |authority, person, console: &str, url: &str, age_ms: i64| {
            let created = clock::unix_ms().saturating_add_signed(-age_ms);
            link_at(&member(authority, person).0, &console.parse().unwrap(), &url.parse().unwrap(), created)
                .unwrap()
        };
        let good = link(&ours, "admin/ann", "read-only/console", "https://a", 0);
        let (start, end) = good.split_at(72);
        let session = sessions.log_in(&format!(" <{start}\r\n {end}>. ")).unwrap();
        assert!(
            session.is_admin
                && sessions.find(&["x", &session.cookie]).is_some()
                && sessions.find(&[""]).is_none()
        );
        assert!(
            !sessions
                .log_in(&link(&ours, "read-only/bob", "read-only/console", "https://a", 0))
                .unwrap()
                .is_admin
        );
        let local_code = sessions.state.lock().local_code.clone();
        for (bad, reason) in [
            (good, "used already"),
            (link(&theirs, "admin/ann", "read-only/console", "https://a", 0), "not valid"),
            (link(&ours, "gateway/a", "read-only/console", "https://a", 0), "only people"),
            (link(&ours, "admin/ann", "read-only/other", "https://a", 0), "another console"),
            (link(&ours, "admin/ann", "read-only/console", "https://b", 0), "was made for"),
            (link(&ours, "admin/ann", "read-only/console", "https://a", 120_000), "before the console"),
            (link(&ours, "admin/ann", "read-only/console", "https://a", 400_000), "link has expired"),
            (link(&ours, "admin/ann", "read-only/console", "https://a", 13 * 3_600_000), "login has expired"),
            (link(&ours, "admin/ann", "read-only/console", "https://a", -400_000), "future"),
            (local_code, "not valid"),
        ] {
            let refusal = sessions.log_in(&bad).err().unwrap().message;
            assert!(refusal.contains(reason), "{refusal}");
        }
    }
}
