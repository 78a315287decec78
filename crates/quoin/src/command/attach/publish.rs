//! `quoin attach --publish`: gives this machine a disk that works, from whatever an earlier attempt has left.
//!
//! It fences, publishes and attaches in that order. So a disk that works shows that nothing is left to do.

use super::disk::AttachArgs;
use super::error::failure;
use super::publication::{Publisher, WAIT_DEFAULT, exclude_others, keep_trying};
use super::{background, daemon, detach, devices};
use crate::command::wait::Deadline;
use crate::failure::{Failure, Kind};
use quoin_attach::device::{Attached, Places};
use quoin_attach::{Error, Mark, Names, Options, State};

/// Returns the disk.
pub(super) async fn run(args: &AttachArgs) -> Result<String, Failure> {
    let options = args.how.options(&args.volume)?;
    let deadline = Deadline::after(args.how.wait.flatten().or(Some(WAIT_DEFAULT)));
    let places = Places::default();
    quoin_attach::check_kernel().map_err(|error| failure(&error))?;
    let _alone = exclude_others(&args.volume, deadline).await?;
    if places.place_for_link(&args.volume).is_none() {
        return Err(failure(&Error::NoLink(args.volume.clone())));
    }
    let works = |disk: Attached| places.state(&disk) == Some(State::Serving);
    if args.how.require_daemon && !devices::of_volume(&args.volume)?.is_some_and(works) {
        daemon::disks().await?;
    }
    let mut steps = Steps { args, options, places, must_publish: !args.volume.contains('@') };
    keep_trying(deadline, async || steps.attempt().await).await
}

struct Steps<'a> {
    args: &'a AttachArgs,
    options: Options,
    places: Places,
    /// A command publishes only once, or two machines could keep fencing each other.
    must_publish: bool,
}

impl Steps<'_> {
    async fn attempt(&mut self) -> Result<String, Failure> {
        let args = self.args;
        let mut found = devices::of_volume(&args.volume)?;
        if let Some(disk) = &found
            && quoin_attach::has_failed(disk).await
        {
            detach::check_unused(disk).await.map_err(|busy| Failure {
                message: format!(
                    "the disk of {} has failed, and cannot be replaced: {}",
                    args.volume, busy.message
                ),
                ..busy
            })?;
            quoin_attach::detach(disk.clone(), true).await.map_err(|error| failure(&error))?;
            found = None;
        }
        if found.is_none() {
            let gateway = self.options.gateway.clone();
            self.publish(&gateway, args.fence_others).await?;
        }
        if found.is_none_or(|disk| disk.pid.is_none()) {
            self.start().await?;
        }
        let works = |disk: &Attached| {
            disk.pid.is_some() && self.places.state(disk).is_none_or(|state| state == State::Serving)
        };
        let disk = devices::of_volume(&args.volume)?.filter(works).ok_or_else(|| {
            Failure::unavailable(format!("the disk of {} waits for its gateway", args.volume))
                .hint("`quoin status` shows what is missing")
        })?;
        self.adopt(&disk).await?;
        Ok(disk.device.to_string())
    }

    async fn publish(&mut self, gateway: &str, fence_others: bool) -> Result<(), Failure> {
        if self.must_publish {
            let publisher = Publisher::find(&self.args.publication, &self.args.volume, gateway).await?;
            publisher.publish(self.options.read_only, fence_others).await?;
            self.must_publish = false;
        }
        Ok(())
    }

    async fn start(&self) -> Result<(), Failure> {
        let mut how = self.args.how.clone();
        // The process would keep trying after this command is killed.
        how.wait = None;
        match background::start(&how, &self.args.volume).await {
            // What an earlier command has started may still be under way.
            Err(refused) if self.places.server(&self.args.volume).is_some() => {
                Err(Failure { kind: Kind::Unavailable, ..refused })
            }
            Err(gone) if gone.kind == Kind::NotFound && devices::of_volume(&self.args.volume)?.is_some() => {
                Err(gone.hint("its disk stays, in case the gateway's access rules only hide it; `quoin detach --force` removes that"))
            }
            started => started.map(drop),
        }
    }

    /// Checks and completes a disk, which may have been attached with other options.
    async fn adopt(&mut self, disk: &Attached) -> Result<(), Failure> {
        let volume = &disk.backend.volume;
        let device = disk.device;
        if let Some(requested) = self.options.device.filter(|requested| *requested != device) {
            return Err(failure(&Error::OtherDevice { volume: volume.clone(), device, requested }));
        }
        if disk.read_only != self.options.read_only && !volume.contains('@') {
            let how = if disk.read_only { "read-only" } else { "for writing" };
            return Err(Failure::failed(format!("volume {volume} is attached {how}, as {device}"))
                .hint(format!("run `quoin detach {volume} --unpublish` first")));
        }
        if !self.places.is_marked(device, Mark::Published) {
            self.publish(&disk.backend.gateway, false).await?;
        }
        let mut marks = vec![Mark::Published];
        marks.extend(self.options.opaque.then_some(Mark::Opaque));
        let added = Names::lock(&self.places).and_then(|names| names.add(device, &disk.backend, &marks));
        added.map_err(|error| failure(&error))
    }
}
