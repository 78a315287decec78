//! `quoin backup serve`.

use super::lookup::BackupName;
use crate::command::keys::KeyFlags;
use crate::common_args::Output;
use crate::failure::Failure;
use crate::installed;
use crate::options::value::Value;
use crate::view::Report;
use clap::Args;
use quoin_backup::{Error, Image, READ_AHEAD_BYTES};
use quoin_mover::current::IfDamaged;
use quoin_service::loopback::LoopbackUsers;
use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::net::TcpListener;

const NBD_PORT: u16 = 10809;

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    backup: BackupName,
    /// Where to listen. Except on loopback, whoever can connect can read the backup [default: 127.0.0.1:10809, or a free port if that is taken or this machine has a gateway]
    #[arg(long, value_name = "ADDR")]
    listen: Option<SocketAddr>,
    /// The users who may read it on loopback, besides root and you: names, ids, or * for all
    #[arg(long, value_name = "LIST", value_parser = LoopbackUsers::read)]
    loopback_users: Option<LoopbackUsers>,
    #[command(flatten)]
    keys: KeyFlags,
}

pub(super) async fn run(args: &ServeArgs, output: Output) -> Result<(), Failure> {
    let found = args.backup.find(output, IfDamaged::PassOver).await?;
    let cipher = found.cipher(&args.keys).await?;
    let image = Image::open(&found.repository, found.series, found.backup.id, READ_AHEAD_BYTES).await?;
    let listener = listen(args.listen).await?;
    let uri = format!("nbd://{}", listener.local_addr().map_err(|error| Failure::io("listen", &error))?);
    let interrupted = quoin_service::shutdown::on_signal();
    let text = format!("serving {} at {uri}; stop with Ctrl-C\n", found.name);
    Report::new(text, found.json(serde_json::json!({ "uri": uri }))).print(output)?;

    // A client that retries must not flood the terminal.
    let last = RefCell::new(None);
    let warn = |error: &Error| {
        if last.replace(Some(error.clone())).as_ref() != Some(error) {
            eprintln!("warning: {error}");
        }
    };
    let users = args.loopback_users.clone().unwrap_or(LoopbackUsers::OwnAnd(Vec::new()));
    let serving = quoin_backup_shell::serve(listener, &users, &image, cipher.as_ref(), &found.name, &warn);
    let served = interrupted.run_until_cancelled(serving);
    served.await.map_or(Ok(()), |error| Err(Failure::io("accept a connection", &error)))
}

async fn listen(given: Option<SocketAddr>) -> Result<TcpListener, Failure> {
    // A gateway that is down just now must get its port back, and its clients must not find a backup there.
    if given.is_none()
        && !installed::dir().join("gateway.toml").exists()
        && let Ok(usual) = TcpListener::bind((Ipv4Addr::LOCALHOST, NBD_PORT)).await
    {
        return Ok(usual);
    }
    let address = given.unwrap_or_else(|| (Ipv4Addr::LOCALHOST, 0).into());
    TcpListener::bind(address).await.map_err(|error| {
        Failure::io(format_args!("listen on {address}"), &error)
            .hint("leave out --listen to get a free port on loopback")
    })
}
