//! `quoin backup serve`.

use super::lookup::BackupName;
use crate::command::keys::KeyFlags;
use crate::common_args::Output;
use crate::failure::Failure;
use crate::options::value::Value;
use crate::view::Report;
use clap::Args;
use quoin_backup::{Error, Image, READ_AHEAD_BYTES};
use quoin_mover::current::IfDamaged;
use quoin_service::loopback::LoopbackUsers;
use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use tokio::net::TcpListener;

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    backup: BackupName,
    /// Where to listen. Except on loopback, whoever can connect can read the backup
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:10809")]
    listen: SocketAddr,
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
    let cannot_listen = |error: io::Error| {
        let hint = match error.kind() {
            io::ErrorKind::AddrInUse => {
                "a gateway may be using that port; `--listen 127.0.0.1:0` picks a free one"
            }
            _ => "choose another address with --listen",
        };
        Failure::io(format_args!("listen on {}", args.listen), &error).hint(hint)
    };
    let listener = TcpListener::bind(args.listen).await.map_err(cannot_listen)?;
    let uri = format!("nbd://{}", listener.local_addr().map_err(cannot_listen)?);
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
