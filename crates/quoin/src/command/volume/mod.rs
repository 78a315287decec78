//! `quoin volume`.

mod abort_change;
mod applied;
mod as_asked;
mod change;
mod clear_reservations;
pub(super) mod create;
mod delete;
mod demote;
mod detach;
pub(super) mod flatten;
mod forget_source;
mod former_key;
mod hand_over;
mod import;
mod limit;
mod list;
pub(crate) mod lookup;
mod move_copies;
mod publish;
pub(crate) mod relocation;
mod rename;
mod resize;
mod rewrap;
pub(super) mod rollback;
mod salvage;
mod set;
mod set_copies;
mod show;
pub(crate) mod size;
mod spread;
mod undelete;
mod verify;
pub(super) mod why_slow;

use super::answer;
use crate::client::Client;
use crate::common_args::WithClient;
use crate::failure::Failure;
use crate::view::Report;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create an empty volume, or a clone; it takes space only as it is written
    Create(create::CreateArgs),
    /// Copy a device, a raw file or an NBD export into a new volume, at first while it is in use
    Import(import::ImportArgs),
    /// List all volumes, or those with certain labels
    List(list::ListArgs),
    /// Show one volume, its clients and its copies
    Show(show::ShowArgs),
    /// Explain where a volume's requests spend their time, and what is to blame
    WhySlow(why_slow::WhySlowArgs),
    /// Compare the copies of a volume and its snapshots, and check every block, even while it is in use
    Verify(verify::VerifyArgs),
    /// Delete a volume and its snapshots; they stay in the bin for a day
    Delete(delete::DeleteArgs),
    /// Bring a deleted volume back from the bin, with its snapshots
    Undelete(undelete::UndeleteArgs),
    /// Grow a volume, even while it is in use
    Resize(resize::ResizeArgs),
    /// Rename a volume that has no clients
    Rename(rename::RenameArgs),
    /// Change a volume's durability, minimum of copies or labels, even while it is in use
    Set(set::SetArgs),
    /// Copy what a clone inherits, so that it no longer needs its source
    Flatten(flatten::FlattenArgs),
    /// Give volumes the contents of one of their snapshots, all or none; this can be undone
    Rollback(rollback::RollbackArgs),
    /// Admit no more clients and make a final backup, so that a standby can take over without loss
    Demote(demote::DemoteArgs),
    /// Limit how fast a volume's clients may read and write, even while it is in use
    Limit(limit::LimitArgs),
    /// Change the key that an encrypted volume needs, even while it is in use; no data is rewritten
    Rewrap(rewrap::RewrapArgs),
    /// Let only one gateway open a volume, or one more if it is shared
    Publish(publish::PublishArgs),
    /// Revoke a gateway's access to a published volume, even if it does not answer; its clients get errors
    Unpublish(publish::UnpublishArgs),
    /// Release a volume from a gateway that is gone for good; for a disk of this machine, use `quoin detach`
    Detach(detach::DetachArgs),
    /// Redirect a volume's iSCSI initiators to another gateway, even while they use it
    HandOver(hand_over::HandOverArgs),
    /// Remove a volume's persistent SCSI reservation and all registrations
    ClearReservations(clear_reservations::ClearArgs),
    /// Move a volume's copies from one storage node to another, even while it is in use
    Move(move_copies::MoveArgs),
    /// Move copies that share a machine to different machines, even while the volume is in use
    Spread(spread::SpreadArgs),
    /// Change how many copies a volume has, even while it is in use
    SetCopies(set_copies::SetCopiesArgs),
    /// Cancel a move, or a change in the number of copies, that is still copying data
    AbortChange(abort_change::AbortChangeArgs),
    /// Restore a volume that has lost its majority from the best remaining copy; writes may be lost
    Salvage(salvage::SalvageArgs),
}

pub(crate) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    answer(&args.client, async |client| report(client, args.command).await)
}

pub(super) async fn report(client: &Client, command: Command) -> Result<Report, Failure> {
    match command {
        Command::Create(args) => create::run(client, args).await,
        Command::Import(args) => import::run(client, args).await,
        Command::List(args) => list::run(client, args).await,
        Command::Show(args) => show::run(client, args).await,
        Command::WhySlow(args) => why_slow::run(client, args).await,
        Command::Verify(args) => verify::run(client, args).await,
        Command::Delete(args) => delete::run(client, args).await,
        Command::Undelete(args) => undelete::run(client, args).await,
        Command::Resize(args) => resize::run(client, args).await,
        Command::Rename(args) => rename::run(client, args).await,
        Command::Set(args) => set::run(client, args).await,
        Command::Flatten(args) => flatten::run(client, args).await,
        Command::Rollback(args) => rollback::run(client, args).await,
        Command::Demote(args) => demote::run(client, args).await,
        Command::Limit(args) => limit::run(client, args).await,
        Command::Rewrap(args) => rewrap::run(client, args).await,
        Command::Publish(args) => publish::publish(client, args).await,
        Command::Unpublish(args) => publish::unpublish(client, args).await,
        Command::Detach(args) => detach::run(client, args).await,
        Command::HandOver(args) => hand_over::run(client, args).await,
        Command::ClearReservations(args) => clear_reservations::run(client, args).await,
        Command::Move(args) => move_copies::run(client, args).await,
        Command::Spread(args) => spread::run(client, args).await,
        Command::SetCopies(args) => set_copies::run(client, args).await,
        Command::AbortChange(args) => abort_change::run(client, args).await,
        Command::Salvage(args) => salvage::run(client, args).await,
    }
}
