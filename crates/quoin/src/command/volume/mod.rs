//! `quoin volume`.

mod abort_change;
mod change;
mod clear_reservations;
mod create;
mod delete;
mod hand_over;
mod list;
pub(crate) mod lookup;
mod move_copies;
mod publish;
mod resize;
mod salvage;
mod set;
mod set_copies;
mod show;
pub(crate) mod size;
mod spread;

use super::answer;
use crate::cli::WithClient;
use crate::failure::Failure;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a volume; it takes space only as it is written
    Create(create::CreateArgs),
    /// List all volumes
    List(list::ListArgs),
    /// Show one volume and its copies
    Show(show::ShowArgs),
    /// Delete a volume and all its data
    Delete(delete::DeleteArgs),
    /// Grow a volume, even while it is in use
    Resize(resize::ResizeArgs),
    /// Change a volume's durability or labels, even while it is in use
    Set(set::SetArgs),
    /// Let only one gateway open a volume
    Publish(publish::PublishArgs),
    /// Take a published volume from its gateway, even one that does not answer; its clients get errors
    Unpublish(publish::UnpublishArgs),
    /// Send a volume's iSCSI initiators to another gateway, even while they use it
    HandOver(hand_over::HandOverArgs),
    /// Remove a volume's persistent SCSI reservation and all registrations
    ClearReservations(clear_reservations::ClearArgs),
    /// Move the copies that a volume has on one storage node to another, even while it is in use
    Move(move_copies::MoveArgs),
    /// Move copies that share a machine apart, even while the volume is in use
    Spread(spread::SpreadArgs),
    /// Change how many copies a volume has, even while it is in use
    SetReplicas(set_copies::SetCopiesArgs),
    /// Cancel a move, or a change of the number of copies, while the new copies do not count yet
    AbortChange(abort_change::AbortChangeArgs),
    /// Continue a volume that has lost most of its copies from the best one left; writes may be missing
    Salvage(salvage::SalvageArgs),
}

pub(super) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    answer(&args.client, async |client| match args.command {
        Command::Create(args) => create::run(client, args).await,
        Command::List(args) => list::run(client, args).await,
        Command::Show(args) => show::run(client, args).await,
        Command::Delete(args) => delete::run(client, args).await,
        Command::Resize(args) => resize::run(client, args).await,
        Command::Set(args) => set::run(client, args).await,
        Command::Publish(args) => publish::publish(client, args).await,
        Command::Unpublish(args) => publish::unpublish(client, args).await,
        Command::HandOver(args) => hand_over::run(client, args).await,
        Command::ClearReservations(args) => clear_reservations::run(client, args).await,
        Command::Move(args) => move_copies::run(client, args).await,
        Command::Spread(args) => spread::run(client, args).await,
        Command::SetReplicas(args) => set_copies::run(client, args).await,
        Command::AbortChange(args) => abort_change::run(client, args).await,
        Command::Salvage(args) => salvage::run(client, args).await,
    })
}
