//! Opens and probes the repositories when [`Repositories`] asks for that.

use crate::driver::{Event, Events};
use crate::{Config, PATIENCE};
use futures_util::future::{join_all, try_join3};
use quoin_backup::Repository;
use quoin_backup_shell::{Error, Limit, Limits, Settings};
use quoin_mover::{Access, NotOpened, Opened, Repositories, Tended, upload_wait_max};
use std::convert::Infallible;
use std::time::Duration;

struct Configured<'a> {
    settings: &'a Settings,
    limits: Limits,
    read_back: Limit,
    /// The position of the first repository in the settings that has the same location.
    location: usize,
}

impl Access for Configured<'_> {
    async fn open(&self) -> Result<Opened, NotOpened> {
        let once = |limits: Limits| self.settings.open_limited(PATIENCE, limits);
        let usual = || once(self.limits.clone());
        let slow = Limits { downloads: Some(self.read_back.clone()), uploads: None };
        let (for_jobs, for_restores, for_read_back) =
            try_join3(usual(), usual(), once(slow)).await.map_err(|error| NotOpened {
                why: error.to_string(),
                is_damage: matches!(&error, Error::Repository(error) if error.is_damage()),
            })?;
        Ok(Opened { for_jobs, for_restores, for_read_back, location: self.location })
    }

    async fn still_opens(&self, repository: &Repository) -> bool {
        self.settings.still_opens(repository).await
    }
}

pub(crate) async fn keep_open(repositories: &Repositories, config: &Config, events: &Events) -> Infallible {
    let limits = Limits {
        uploads: config.upload_rate.map(|rate| Limit::new(rate, upload_wait_max(config.jobs_max, rate))),
        downloads: config.download_rate.map(|rate| Limit::new(rate, Duration::ZERO)),
    };
    let all = &config.repositories;
    let each = all.iter().map(|(name, settings)| {
        let location = all.values().take_while(|other| other.location != settings.location).count();
        let read_back =
            Limit::new(settings.read_back.bytes_per_second, Duration::ZERO).within(limits.downloads.clone());
        keep_one_open(
            repositories,
            name,
            Configured { settings, limits: limits.clone(), read_back, location },
            events,
        )
    });
    join_all(each).await;
    std::future::pending().await
}

async fn keep_one_open(repositories: &Repositories, name: &str, access: Configured<'_>, events: &Events) {
    loop {
        let Tended { news, pause } = repositories.tend(name, &access).await;
        for (name, opened) in news {
            if events.send(Event::Opened(name, opened)).is_err() {
                return;
            }
        }
        tokio::time::sleep(pause).await;
    }
}
