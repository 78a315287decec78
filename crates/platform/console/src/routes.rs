//! Decides who may ask for what, and who answers.

use crate::actions::Asked;
use crate::fields::Facts;
use crate::http::{self, Address, Params, Response, html, plain, redirect, respond, with_header};
use crate::pages::{self, Visit};
use crate::sessions::{Session, Sessions, is_same};
use crate::source::Source;
use crate::view::{Frame, Login, Page};
use crate::{Access, Commands, Trouble};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{HeaderMap, Method, Request, StatusCode, header};
use quoin_identity::DELEGATION_LASTS;
use quoin_rpc::Managers;
use quoin_service::admission::Permit;
use quoin_service::refusals;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The longest query or form. A login link has about 1,000 characters.
const FORM_BYTES_MAX: usize = 16 << 10;
const FORM_WAIT_MAX: Duration = Duration::from_secs(10);
/// The most commands that run at once.
const COMMANDS_MAX: usize = 8;
/// The script's requests have this header. They leave the outcome of an action to the page that it leads to.
const UPDATE: &str = "quoin-update";

pub(crate) struct Site {
    address: Address,
    /// The path of all screens, after the address's prefix. On loopback it is random, because browsers send a host's
    /// cookies to all of its ports.
    home: String,
    pub(crate) sessions: Sessions,
    source: Source,
    commands: Arc<dyn Commands>,
    running: Arc<Semaphore>,
}

impl Site {
    pub(crate) fn new(
        address: Address,
        access: Access,
        managers: Managers,
        commands: Arc<dyn Commands>,
    ) -> Result<Self, Trouble> {
        Ok(Self {
            home: if address.is_https() { "/".to_owned() } else { format!("/{}/", http::secret()?) },
            sessions: Sessions::new(access, address.clone(), managers.clone())?,
            address,
            source: Source::new(managers),
            commands,
            running: Arc::new(Semaphore::new(COMMANDS_MAX)),
        })
    }

    pub(crate) async fn answer(&self, request: Request<Incoming>, permit: &Permit) -> Response {
        let (head, body) = request.into_parts();
        let path = self.address.within(head.uri.path());
        let is_post = head.method == Method::POST;
        if path == "/healthz" {
            return plain(StatusCode::OK, "ok");
        }
        let Some(origin) = self.address.origin_of(&head.headers) else {
            return plain(
                StatusCode::MISDIRECTED_REQUEST,
                "This console is not known by that name. Use its own address. A proxy must pass on the Host header.",
            );
        };
        if is_post && head.headers.get(header::ORIGIN).is_none_or(|from| from != origin.as_str()) {
            return refuse("a browser", "Only the console's own pages may send forms to it.");
        }
        let params = match read_params(&head, body).await {
            Ok(params) => params,
            Err((status, reason)) => return plain(status, reason),
        };
        match (path, is_post) {
            ("/console.css", false) => {
                return respond(StatusCode::OK, "text/css", include_str!("../assets/console.css"));
            }
            ("/console.js", false) => {
                return respond(StatusCode::OK, "text/javascript", include_str!("../assets/console.js"));
            }
            ("/icon.svg", false) => {
                return respond(StatusCode::OK, "image/svg+xml", include_str!("../assets/icon.svg"));
            }
            ("", false) => return redirect(&self.public("/")),
            ("/login", true) => return self.log_in(params.text("link")),
            _ => {}
        }
        let screen = path.split_at_checked(self.home.len()).filter(|(home, _)| is_same(home, &self.home));
        let (Some((_, screen)), Some(session)) = (screen, self.sessions.find(&self.cookies(&head.headers)))
        else {
            return self.login_page(if path == "/" { StatusCode::OK } else { StatusCode::FORBIDDEN }, None);
        };
        permit.set_stranger(false);
        if is_post {
            return self.post(screen, &params, &session).await;
        }
        if screen == "session" {
            return plain(StatusCode::OK, "ok");
        }
        let visit = Visit::begin(&self.source, &params, session.is_admin).await;
        let (status, page) = match screen {
            "do" => self.review(&visit).await,
            _ => pages::show(screen, &visit, &session).await,
        };
        let outcome = if head.headers.contains_key(UPDATE) { None } else { session.outcome.lock().take() };
        self.frame(status, page, &visit, &session, outcome)
    }

    fn frame(
        &self,
        status: StatusCode,
        page: Page,
        visit: &Visit<'_>,
        session: &Session,
        outcome: Option<String>,
    ) -> Response {
        let frame = Frame {
            page,
            cluster: visit.cluster_name(),
            verdict: visit.verdict(),
            warnings: visit.warnings(),
            outcome,
            prefix: self.address.prefix(),
            home: &self.home,
            person: &session.name,
            form_token: &session.form_token,
        };
        html(status, &frame)
    }

    /// One of its paths as a browser has to ask for it.
    fn public(&self, path: &str) -> String {
        format!("{}{path}", self.address.prefix())
    }

    /// `__Host-` keeps other hosts of the same domain from setting it. But such a cookie cannot be limited to a path, so
    /// it would be sent to everything else behind the same proxy.
    fn cookie_name(&self) -> &'static str {
        match (self.address.is_https(), self.address.prefix()) {
            (true, "") => "__Host-quoin",
            (true, _) => "__Secure-quoin",
            (false, _) => "quoin",
        }
    }

    fn cookies<'a>(&self, headers: &'a HeaderMap) -> Vec<&'a str> {
        let all = headers
            .get_all(header::COOKIE)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(|line| line.split(';'));
        all.filter_map(|cookie| cookie.trim().strip_prefix(self.cookie_name())?.strip_prefix('='))
            .take(8)
            .collect()
    }

    fn with_cookie(&self, response: Response, value: &str, lasts: Duration) -> Response {
        let (name, secure) = (self.cookie_name(), if self.address.is_https() { "; Secure" } else { "" });
        let cookie = format!(
            "{name}={value}; Path={}; Max-Age={}; HttpOnly; SameSite=Strict{secure}",
            self.public(&self.home),
            lasts.as_secs()
        );
        with_header(response, header::SET_COOKIE, &cookie)
    }

    fn login_page(&self, status: StatusCode, trouble: Option<String>) -> Response {
        html(
            status,
            &Login { prefix: self.address.prefix(), trouble, command: self.sessions.login_command() },
        )
    }

    fn log_in(&self, link: &str) -> Response {
        match self.sessions.log_in(link) {
            Ok(session) => {
                tracing::info!(person = session.name, "logged in");
                self.with_cookie(redirect(&self.public(&self.home)), &session.cookie, DELEGATION_LASTS)
            }
            Err(trouble) => {
                refusals::record("login", "a browser", trouble.message.escape_debug());
                self.login_page(StatusCode::FORBIDDEN, Some(trouble.message))
            }
        }
    }

    async fn post(&self, screen: &str, params: &Params, session: &Arc<Session>) -> Response {
        if !is_same(params.text("token"), &session.form_token) {
            return refuse(&session.name, "This form belongs to another login. Reload its page.");
        }
        let done = match screen {
            "logout" => {
                self.sessions.log_out(session);
                return self.with_cookie(redirect(&self.public("/")), "", Duration::ZERO);
            }
            // The managers would refuse it, too.
            _ if !session.is_admin => {
                return refuse(&session.name, "Only admins can change something, or get a support bundle.");
            }
            "do" => self.act(params, session).await,
            "support-bundle" => self.support_bundle(session).await,
            _ => return plain(StatusCode::NOT_FOUND, "There is no such form."),
        };
        match done {
            Ok(response) => response,
            Err(trouble) => {
                let visit = Visit::begin(&self.source, params, true).await;
                let page = pages::action::show(Asked::read(params).as_ref(), Some(&trouble), None);
                self.frame(StatusCode::UNPROCESSABLE_ENTITY, page, &visit, session, None)
            }
        }
    }

    async fn review(&self, visit: &Visit<'_>) -> (StatusCode, Page) {
        let Some(asked) = Asked::read(visit.params) else {
            return pages::not_found("There is no such action.");
        };
        if !visit.is_admin {
            return (
                StatusCode::FORBIDDEN,
                pages::action::show(None, Some(&Trouble::new("Only admins can change something.")), None),
            );
        }
        let find = async |name: Option<&str>| {
            let name = name.filter(|_| asked.is_filled_in() && visit.current_status().is_some())?;
            self.source.volume_named(name).await.ok()
        };
        let (volume, namesake) =
            tokio::join!(find(asked.volume().map(|(name, _)| name)), find(asked.new_name()));
        let facts = Facts {
            status: visit.current_status(),
            volume: volume.as_ref(),
            is_name_taken: namesake.is_some(),
        };
        let trouble = asked.is_filled_in().then(|| self.check(&asked, facts).err()).flatten();
        let stays = volume.as_ref().and_then(|volume| asked.stays(volume));
        (StatusCode::OK, pages::action::show(Some(&asked), trouble.as_ref(), stays))
    }

    fn check(&self, asked: &Asked<'_>, facts: Facts<'_>) -> Result<Vec<String>, Trouble> {
        let words = asked.words()?;
        asked.check_fields(facts)?;
        self.commands.check(&words).map(|()| words)
    }

    /// Commands go by names, which may have been reused since the page was opened.
    async fn check_names(&self, asked: &Asked<'_>) -> Result<(), Trouble> {
        let Some((name, id)) = asked.volume() else { return Ok(()) };
        let now = self.source.volume_named(name).await;
        let now = now.map_err(|status| Trouble::new(quoin_rpc::Refusal::from(&status).message))?;
        let (name, kind) = match asked.snapshot() {
            _ if now.id != id => (name, "volume"),
            Some((name, id)) if now.snapshots.iter().any(|one| one.name == name && one.id != id) => {
                (name, "snapshot")
            }
            _ => return Ok(()),
        };
        Err(Trouble::new(format!("The name {name} belongs to another {kind} now, so nothing was changed.")))
    }

    async fn act(&self, params: &Params, session: &Session) -> Result<Response, Trouble> {
        let asked = Asked::read(params).ok_or_else(|| Trouble::new("There is no such action."))?;
        let words = self.check(&asked, Facts::default())?;
        asked.check_confirmation()?;
        let mut confirmation = session.confirmation(params.text("once")).lock_owned().await;
        let outcome = match confirmation.clone() {
            Some(outcome) => outcome,
            None => {
                self.check_names(&asked).await?;
                let managers = session.managers.clone();
                // The command keeps the lock, because a second click makes the browser drop the first request.
                self.run(move |commands| confirmation.insert(commands.run(&words, managers)).clone()).await
            }
        };
        self.source.expire();
        *session.outcome.lock() = Some(outcome?);
        Ok(redirect(&asked.afterwards()))
    }

    async fn support_bundle(&self, session: &Session) -> Result<Response, Trouble> {
        let managers = session.managers.clone();
        let (name, bytes) = self.run(|commands| commands.support_bundle(managers)).await?;
        let disposition = format!("attachment; filename=\"{name}\"");
        Ok(with_header(
            respond(StatusCode::OK, "application/gzip", bytes),
            header::CONTENT_DISPOSITION,
            &disposition,
        ))
    }

    /// Runs a command to its end, even if the browser leaves.
    async fn run<T: Send + 'static>(
        &self,
        command: impl FnOnce(&dyn Commands) -> Result<T, Trouble> + Send + 'static,
    ) -> Result<T, Trouble> {
        let busy = |_| Trouble::new("Too many commands are running.").hint("Try again in a moment.");
        let (permit, commands) =
            (self.running.clone().try_acquire_owned().map_err(busy)?, self.commands.clone());
        let running = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            command(&*commands)
        });
        running
            .await
            .unwrap_or_else(|error| Err(Trouble::new(format!("The command has ended early: {error}"))))
    }
}

fn refuse(caller: &str, reason: &str) -> Response {
    refusals::record("console", caller, reason);
    plain(StatusCode::FORBIDDEN, reason)
}

async fn read_params(
    head: &hyper::http::request::Parts,
    body: Incoming,
) -> Result<Params, (StatusCode, &'static str)> {
    match (&head.method, head.uri.query().unwrap_or_default()) {
        (_, query) if query.len() > FORM_BYTES_MAX => {
            Err((StatusCode::URI_TOO_LONG, "The query is longer than 16 KiB."))
        }
        (&Method::GET | &Method::HEAD, query) => Ok(Params::parse(query.as_bytes())),
        (&Method::POST, _) => {
            match tokio::time::timeout(FORM_WAIT_MAX, Limited::new(body, FORM_BYTES_MAX).collect()).await {
                Ok(Ok(form)) => Ok(Params::parse(&form.to_bytes())),
                Ok(Err(_)) => {
                    Err((StatusCode::PAYLOAD_TOO_LARGE, "The form is incomplete, or longer than 16 KiB."))
                }
                Err(_) => Err((StatusCode::REQUEST_TIMEOUT, "The form did not arrive in time.")),
            }
        }
        _ => Err((StatusCode::METHOD_NOT_ALLOWED, "Only GET and POST are used here.")),
    }
}
