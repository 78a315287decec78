//! The commands, one file each. Each one asks, and returns what is to be printed.

pub(crate) mod attach;
pub(crate) mod attach_background;
pub(crate) mod attach_daemon;
pub(crate) mod change;
pub(crate) mod completions;
pub(crate) mod csi;
pub(crate) mod csi_zone;
pub(crate) mod detach;
pub(crate) mod devices;
pub(crate) mod disk;
pub(crate) mod disk_check;
pub(crate) mod disk_dump;
pub(crate) mod disk_inventory;
pub(crate) mod disk_replace;
pub(crate) mod events;
pub(crate) mod man_pages;
pub(crate) mod manager_change;
pub(crate) mod manager_list;
pub(crate) mod manager_rebuild;
pub(crate) mod manager_recover;
pub(crate) mod mount;
pub(crate) mod node_drain;
pub(crate) mod node_label;
pub(crate) mod node_list;
pub(crate) mod node_maintenance;
pub(crate) mod node_mode;
pub(crate) mod node_remove;
pub(crate) mod node_show;
pub(crate) mod quota;
pub(crate) mod snapshot_create;
pub(crate) mod snapshot_delete;
pub(crate) mod snapshot_list;
pub(crate) mod status;
pub(crate) mod umount;
pub(crate) mod volume_abort_change;
pub(crate) mod volume_clear_reservations;
pub(crate) mod volume_create;
pub(crate) mod volume_delete;
pub(crate) mod volume_hand_over;
pub(crate) mod volume_list;
pub(crate) mod volume_move;
pub(crate) mod volume_publish;
pub(crate) mod volume_resize;
pub(crate) mod volume_salvage;
pub(crate) mod volume_set;
pub(crate) mod volume_set_replicas;
pub(crate) mod volume_show;
pub(crate) mod volume_spread;

use crate::cli::{
    Cli, ClientArgs, Command, DiskCommand, ManagerCommand, NodeCommand, Output, SnapshotCommand,
    VolumeCommand,
};
use crate::client::Client;
use crate::failure::Failure;
use crate::options::{Logging, Options, RoleArgs, Settings};
use crate::view::Report;
use crate::{dev, roles, view};
use clap::{ArgMatches, Args};

/// Runs the command. `matches` are those of the whole command line.
pub(crate) fn run(cli: Cli, matches: &ArgMatches) -> Result<(), Failure> {
    let (_, role_matches) = matches.subcommand().expect("clap demands a command");
    match cli.command {
        Command::ClusterManager(args) => run_role(args, role_matches, roles::cluster_manager),
        Command::StorageNode(args) => run_role(args, role_matches, roles::storage_node),
        Command::Gateway(args) => run_role(*args, role_matches, roles::gateway),
        Command::Csi(command) => csi::run(command, role_matches),
        Command::Completions(args) => completions::run(&args),
        Command::ManPages(args) => man_pages::run(&args),
        Command::Dev(args) => block_on(dev::run(args)),
        Command::Volume(args) => answer(&args.client, async |client| match args.command {
            VolumeCommand::Create(args) => volume_create::run(client, args).await,
            VolumeCommand::List(args) => volume_list::run(client, args).await,
            VolumeCommand::Show(args) => volume_show::run(client, args).await,
            VolumeCommand::Delete(args) => volume_delete::run(client, args).await,
            VolumeCommand::Resize(args) => volume_resize::run(client, args).await,
            VolumeCommand::Set(args) => volume_set::run(client, args).await,
            VolumeCommand::Publish(args) => volume_publish::publish(client, args).await,
            VolumeCommand::Unpublish(args) => volume_publish::unpublish(client, args).await,
            VolumeCommand::HandOver(args) => volume_hand_over::run(client, args).await,
            VolumeCommand::ClearReservations(args) => volume_clear_reservations::run(client, args).await,
            VolumeCommand::Move(args) => volume_move::run(client, args).await,
            VolumeCommand::Spread(args) => volume_spread::run(client, args).await,
            VolumeCommand::SetReplicas(args) => volume_set_replicas::run(client, args).await,
            VolumeCommand::AbortChange(args) => volume_abort_change::run(client, args).await,
            VolumeCommand::Salvage(args) => volume_salvage::run(client, args).await,
        }),
        Command::Snapshot(args) => answer(&args.client, async |client| match args.command {
            SnapshotCommand::Create(args) => snapshot_create::run(client, args).await,
            SnapshotCommand::List(args) => snapshot_list::run(client, args).await,
            SnapshotCommand::Delete(args) => snapshot_delete::run(client, args).await,
        }),
        Command::Node(args) => answer(&args.client, async |client| match args.command {
            NodeCommand::List => node_list::run(client).await,
            NodeCommand::Show(args) => node_show::run(client, args).await,
            NodeCommand::Label(args) => node_label::run(client, args).await,
            NodeCommand::Cordon(args) => node_mode::cordon(client, args).await,
            NodeCommand::Uncordon(args) => node_mode::uncordon(client, args).await,
            NodeCommand::Drain(args) => node_drain::run(client, args).await,
            NodeCommand::Maintenance(args) => node_maintenance::run(client, args).await,
            NodeCommand::Remove(args) => node_remove::run(client, args).await,
        }),
        Command::Quota(args) => answer(&args.client, async |client| quota::run(client, args.command).await),
        Command::Events(args) => block_on(async { events::run(&Client::new(&args.client)?, &args).await }),
        Command::Manager(args) => match args.command {
            ManagerCommand::Recover(recover) => print(args.client.output, manager_recover::run(recover)),
            ManagerCommand::Rebuild(rebuild) => {
                manager_rebuild::run(&rebuild)?.print(args.client.output == Output::Json)
            }
            command => answer(&args.client, async |client| match command {
                ManagerCommand::List => manager_list::run(client).await,
                ManagerCommand::Add(args) => manager_change::add(client, args).await,
                ManagerCommand::Replace(args) => manager_change::replace(client, args).await,
                ManagerCommand::Remove(args) => manager_change::remove(client, args).await,
                ManagerCommand::TransferLeader(args) => manager_change::transfer_leader(client, &args).await,
                ManagerCommand::Recover(_) | ManagerCommand::Rebuild(_) => unreachable!("it asks no manager"),
            }),
        },
        Command::Disk(args) => match args.command {
            DiskCommand::Check(check) => disk_check::run(&check, args.client.output),
            DiskCommand::Inventory(inventory) => {
                disk_inventory::run(&inventory)?.print(args.client.output == Output::Json)
            }
            DiskCommand::Dump(args) => disk_dump::run(&args),
            DiskCommand::Replace(replace) => {
                answer(&args.client, async |client| disk_replace::run(client, replace).await)
            }
        },
        Command::Attach(args) => block_on(attach::run(args)),
        Command::AttachDaemon(args) => attach_daemon::run(args, role_matches),
        Command::Detach(args) => print(args.output, detach::run(args)),
        Command::Devices(args) => devices::run()?.print(args.output == Output::Json),
        Command::Mount(args) => print(args.output, mount::run(args)),
        Command::Umount(args) => print(args.output, umount::run(args)),
        Command::Status(args) => block_on(async {
            let client = Client::new(&args.client)?;
            match (args.watch, args.wait) {
                (true, _) => status::watch(&client).await,
                (false, true) => client.print(&status::wait(&client, args.timeout).await?),
                (false, false) => client.print(&status::once(&client).await?),
            }
        }),
    }
}

/// Runs a role, or only checks and prints its settings.
fn run_role<O: Options + Args>(
    args: RoleArgs<O>,
    matches: &ArgMatches,
    run: impl FnOnce(<O::Merged as Settings>::Config, &Logging) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (only_check, settings) = (args.check_config, args.load(matches)?);
    let (config, logging) = settings.resolve()?;
    if only_check {
        O::Merged::check(&config)?;
        logging.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        return view::print(&settings.to_string()).map(drop);
    }
    run(config, &logging)
}

/// Runs a command that answers once.
fn answer(
    args: &ClientArgs,
    command: impl AsyncFnOnce(&Client) -> Result<Report, Failure>,
) -> Result<(), Failure> {
    block_on(async {
        let client = Client::new(args)?;
        let report = command(&client).await?;
        client.print(&report)
    })
}

/// Runs a command that does not ask the cluster and answers once.
fn print(output: Output, command: impl Future<Output = Result<Report, Failure>>) -> Result<(), Failure> {
    block_on(async { command.await?.print(output == Output::Json) })
}

fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::io("start a runtime", &error))?;
    let result = runtime.block_on(command);
    // Do not wait for its threads: one may still be reading from the terminal.
    runtime.shutdown_background();
    result
}
