//! `quoin console`.

mod commands;
mod shared;

use crate::client::{Client, Cluster};
use crate::common_args::{ClientArgs, Output};
use crate::failure::Failure;
use crate::options::CheckArgs;
use crate::runtime::block_on;
use crate::secrets::close_output;
use crate::view::Report;
use clap::{ArgGroup, Args, Subcommand};
use commands::CommandLine;
use quoin_api::v1::ListManagersRequest;
use quoin_console::{Access, Address, Console, sign_link};
use quoin_rpc::Managers;
use quoin_service::logging::LogFormat;
use quoin_service::output::Output as Lines;
use quoin_service::shutdown::on_signal;
use quoin_types::identity::{Principal, Role};
use serde_json::json;
use std::io::stdout;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::TcpListener;

const LISTEN_DEFAULT: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 7480));

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct ConsoleArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// Where to listen; without --url, only on loopback [default: 127.0.0.1:7480, or a free port if that is taken]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    #[command(flatten)]
    shared: SharedArgs,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("sharing").args(["url", "config"]).multiple(true)))]
#[command(next_help_heading = "A shared console")]
struct SharedArgs {
    /// Let people log in under their own names, at this address, which may have a path. --identity is then the console's own, which is read-only
    #[arg(long)]
    url: Option<Address>,
    /// The certificate chain for HTTPS, in PEM
    #[arg(long, value_name = "FILE", requires_all = ["sharing", "tls_key"])]
    tls_certificate: Option<PathBuf>,
    /// Its private key, in PEM
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    tls_key: Option<PathBuf>,
    /// Serve plain HTTP, because a proxy in front of the console serves HTTPS
    #[arg(long, requires = "sharing", conflicts_with = "tls_certificate")]
    behind_proxy: bool,
    /// The name in the console's identity [default: console]
    #[arg(long, requires = "sharing")]
    name: Option<String>,
    /// The file with a token, with which it gets that identity
    #[arg(long, value_name = "FILE", requires = "sharing")]
    join: Option<PathBuf>,
    /// The cluster's CA certificates, if the token is that of a Kubernetes service account
    #[arg(long, value_name = "FILE", requires = "join")]
    join_ca: Option<PathBuf>,
    /// How it logs: text or json [default: text]
    #[arg(long, env = "QUOIN_LOG_FORMAT", value_name = "FORMAT")]
    log_format: Option<LogFormat>,
    /// A file with these settings (TOML). Flags override it
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    check: CheckArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print a link that logs you in to a shared console; it works once, for five minutes
    Login {
        /// The console's address
        #[arg(long)]
        url: Address,
        /// The name in the console's identity
        #[arg(long, default_value = "console")]
        name: String,
    },
}

pub(crate) fn run(args: ConsoleArgs) -> Result<(), Failure> {
    let is_shared =
        args.shared.url.is_some() || args.shared.config.is_some() || args.shared.check.check_config;
    match args.command {
        Some(Command::Login { url, name }) => {
            super::answer(&args.client, async |client| log_in(client, &url, &name))
        }
        None if is_shared => shared::run(&args.client, args.listen, args.shared),
        None => block_on(serve_locally(&args.client, args.listen)),
    }
}

fn log_in(client: &Client, url: &Address, name: &str) -> Result<Report, Failure> {
    let person = client
        .managers()
        .security()
        .credentials()
        .filter(|own| own.principal().role.is_person())
        .ok_or_else(|| {
            Failure::failed("you have no identity of your own in this cluster")
                .hint("get one with `quoin login`, or give --identity")
        })?;
    close_output();
    let link = sign_link(&person, &Principal::new(Role::ReadOnly, name), url)?;
    let text = format!(
        "this link logs you in as {}; it works once, for five minutes:\n{link}\n",
        person.principal()
    );
    Ok(Report::new(text, json!({ "link": link, "principal": person.principal().to_string() })))
}

async fn bind(listen: SocketAddr) -> Result<TcpListener, Failure> {
    let refused = |error| {
        Failure::io(format_args!("listen on {listen}"), &error).hint("choose another address with --listen")
    };
    TcpListener::bind(listen).await.map_err(refused)
}

/// Prepares a console for the user of this machine. `announce` is given each further link.
pub(crate) async fn local(
    managers: Managers,
    listen: Option<SocketAddr>,
    announce: impl Fn(&str) + Send + Sync + 'static,
) -> Result<(Console, TcpListener), Failure> {
    let not_local = || {
        Failure::bad_usage("without --url, the console listens only on loopback")
            .hint("use an SSH tunnel, or see `quoin console --help` for a shared console")
    };
    let socket = match listen {
        Some(listen) if !listen.ip().is_loopback() => return Err(not_local()),
        Some(listen) => bind(listen).await?,
        None => match bind(LISTEN_DEFAULT).await {
            Ok(socket) => socket,
            Err(_) => bind(SocketAddr::new(LISTEN_DEFAULT.ip(), 0)).await?,
        },
    };
    let address = socket.local_addr().ok().and_then(Address::of_loopback).ok_or_else(not_local)?;
    Ok((Console::new(address, Access::Local(Box::new(announce)), managers, Arc::new(CommandLine))?, socket))
}

async fn serve_locally(args: &ClientArgs, listen: Option<SocketAddr>) -> Result<(), Failure> {
    let (stop, client) = (on_signal(), Client::new(args)?);
    // A wrong identity should end the command. Managers that are down are shown on the pages.
    if let Err(status) = client.ask(Cluster::list_managers, ListManagersRequest::default()).await
        && !quoin_rpc::is_unreachable(&status)
    {
        return Err(status.into());
    }
    close_output();
    let (output, lines) = (args.output, Arc::new(Lines::new(stdout())));
    let say = move |before: &str, link: &str| match output {
        Output::Json => lines.tell(format!("{}\n", json!({ "link": link })).as_bytes()),
        Output::Table => lines.tell(format!("{before}\n{link}\n").as_bytes()),
    };
    let say_next = say.clone();
    let (console, socket) = local(client.managers(), listen, move |link| {
        say_next("that link was used; for another browser:", link);
    })
    .await?;
    say("open this link, which works once; Ctrl-C stops the console:", &console.link().unwrap_or_default());
    console.serve(socket, None, stop).await;
    Ok(())
}
