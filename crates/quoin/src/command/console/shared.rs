//! A console for several people: its settings from flags and a file, their check, and its start.

use super::commands::CommandLine;
use super::{LISTEN_DEFAULT, SharedArgs, bind};
use crate::check::{self, Check, Machine};
use crate::client::{self, DEV_DIR};
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::installed;
use crate::options::file;
use crate::options::membership::{is_token, not_a_file};
use crate::options::setting::Text;
use crate::runtime::block_on;
use crate::secrets::Secrets;
use quoin_console::{Access, Address, Certificate, Console};
use quoin_identity::IdentityFile;
use quoin_rpc::Managers;
use quoin_rpc::membership::{Membership, Past};
use quoin_service::logging::LogFormat;
use quoin_service::shutdown::on_signal;
use quoin_types::identity::{Principal, Role};
use serde::Deserialize;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

/// The keys of `--config`. A role's `options!` would clash with the flags that every command has.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    url: Option<Text>,
    listen: Option<Text>,
    tls_certificate: Option<PathBuf>,
    tls_key: Option<PathBuf>,
    behind_proxy: Option<Text>,
    name: Option<Text>,
    managers: Option<Text>,
    identity: Option<PathBuf>,
    join: Option<PathBuf>,
    join_ca: Option<PathBuf>,
    log_format: Option<Text>,
}

fn parse<T: FromStr<Err: Display>>(key: &str, text: Option<Text>) -> Result<Option<T>, Failure> {
    let parsed = text.map(|Text(text)| text.parse::<T>()).transpose();
    parsed.map_err(|error| Failure::bad_usage(format!("option `{key}`: {error}")))
}

struct Config {
    url: Address,
    listen: SocketAddr,
    /// The certificate chain and its key.
    tls: Option<(PathBuf, PathBuf)>,
    own: Principal,
    managers: Option<String>,
    membership: Membership,
    log_format: LogFormat,
}

pub(super) fn run(client: &ClientArgs, listen: Option<SocketAddr>, args: SharedArgs) -> Result<(), Failure> {
    if args.check.check_config {
        let file = args.config.clone();
        return check::run(args.check, file.as_deref(), || {
            Ok((Config::load(client, listen, args)?, String::new()))
        });
    }
    block_on(Config::load(client, listen, args)?.serve())
}

impl Config {
    fn load(client: &ClientArgs, listen: Option<SocketAddr>, args: SharedArgs) -> Result<Self, Failure> {
        let file = args.config.as_deref().map(file::read::<File>).transpose()?.unwrap_or_default();
        let url = args.url.or(parse("url", file.url)?).ok_or_else(|| {
            Failure::bad_usage("a shared console needs its address").hint("give --url, or `url` in its file")
        })?;
        let tls = match (args.tls_certificate.or(file.tls_certificate), args.tls_key.or(file.tls_key)) {
            (Some(chain), Some(key)) => Some((chain, key)),
            (None, None) => None,
            _ => return Err(Failure::bad_usage("give both `tls_certificate` and `tls_key`, or neither")),
        };
        let name = args.name.or(parse("name", file.name)?);
        let config = Self {
            url,
            listen: listen.or(parse("listen", file.listen)?).unwrap_or(LISTEN_DEFAULT),
            tls,
            own: Principal::new(Role::ReadOnly, name.as_deref().unwrap_or("console")),
            managers: client.manager.clone().or(parse("managers", file.managers)?),
            membership: Membership {
                identity: client.identity.as_ref().map(PathBuf::from).or(file.identity),
                join: args.join.or(file.join),
                join_ca: args.join_ca.or(file.join_ca),
            },
            log_format: args.log_format.or(parse("log_format", file.log_format)?).unwrap_or(LogFormat::Text),
        };
        config.check_transport(
            args.behind_proxy || parse("behind_proxy", file.behind_proxy)?.unwrap_or(false),
        )?;
        if config.membership.join.as_ref().is_some_and(|file| is_token(&file.to_string_lossy())) {
            return Err(not_a_file("--join"));
        }
        if config.membership.identity.is_none() {
            return Err(config.no_identity());
        }
        Ok(config)
    }

    /// Logins must not cross a network in plain text by mistake.
    fn check_transport(&self, is_behind_proxy: bool) -> Result<(), Failure> {
        if self.tls.is_some() && is_behind_proxy {
            return Err(Failure::bad_usage("give either `tls_certificate` or `behind_proxy`"));
        }
        match (self.url.is_https(), self.tls.is_some() || is_behind_proxy) {
            (true, false) => Err(Failure::bad_usage("nothing serves the HTTPS of --url")
                .hint("give --tls-certificate and --tls-key, or --behind-proxy")),
            (false, true) => {
                Err(Failure::bad_usage("with a certificate or a proxy, --url must begin with https://"))
            }
            (false, false) if !self.listen.ip().is_loopback() => {
                Err(Failure::bad_usage("without HTTPS, the console listens only on loopback"))
            }
            _ => Ok(()),
        }
    }

    fn no_identity(&self) -> Failure {
        let name = &self.own.name;
        Failure::bad_usage("a shared console needs an identity of its own, and so a cluster with a CA").hint(format!(
            "give it --identity FILE, and --join with a token from `quoin token create --role read-only --name {name}`"
        ))
    }

    fn certificate(&self) -> Result<Option<Certificate>, Failure> {
        Ok(self.tls.clone().map(|(chain, key)| Certificate::load(chain, key)).transpose()?)
    }

    fn addresses(&self) -> Result<Vec<String>, Failure> {
        client::addresses(self.managers.as_deref(), Path::new(DEV_DIR), &installed::dir())
    }

    async fn serve(&self) -> Result<(), Failure> {
        let certificate = self.certificate()?;
        crate::roles::start_command_log("console", &self.own.name, self.log_format)?;
        tokio::spawn(quoin_service::secrets::watch(self.secrets()));
        let addresses = self.addresses()?;
        let managers = Managers::new(&addresses).map_err(|error| Failure::bad_usage(error.to_string()))?;
        managers.security().forbid_plain_text();
        let stop = on_signal();
        let socket = bind(self.listen).await?;
        let joining = self.membership.begin(&managers, self.own.clone(), Past::Unused);
        let Some(joined) = stop.run_until_cancelled(joining).await else { return Ok(()) };
        joined?;
        managers.security().credentials().ok_or_else(|| self.no_identity())?;
        let console = Console::new(self.url.clone(), Access::Shared, managers, Arc::new(CommandLine))?;
        tracing::info!(listen = %self.listen, url = %self.url, "serving; people log in with `quoin console login`");
        console.serve(socket, certificate, stop).await;
        Ok(())
    }
}

impl Secrets for Config {
    fn secrets(&self) -> Vec<PathBuf> {
        self.tls.iter().map(|(_, key)| key.clone()).chain(self.membership.secrets()).collect()
    }
}

impl Check for Config {
    fn check(&self, machine: &Machine) -> Result<(), Failure> {
        self.certificate()?;
        self.addresses()?;
        machine.membership(&self.membership, &self.own, Past::Unused)?;
        let has_joined = |path: &Path| IdentityFile::load(path).is_ok_and(|file| file.certificate.is_some());
        if self.membership.join.is_none() && !self.membership.identity.as_deref().is_some_and(has_joined) {
            return Err(self.no_identity());
        }
        machine.ports(&[("listen", self.listen)])
    }
}
