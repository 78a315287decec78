//! The repository of a dev cluster's mover: a directory and a key, so that backups need no set-up.

use crate::dev_cluster::layout::Layout;
use crate::dev_cluster::member::{Member, Role};
use crate::failure::Failure;
use quoin_backup_shell::Settings;
use std::time::Duration;

/// Its name in the mover's settings.
pub(super) const NAME: &str = "local";
const PATIENCE: Duration = Duration::from_secs(5);

/// Creates the repository, unless it exists. The mover's settings must have been written.
pub(super) async fn create(layout: &Layout) -> Result<(), Failure> {
    let (dir, key) = (layout.repository(), layout.repository_key());
    if dir.join("format").exists() {
        return Ok(());
    }
    std::fs::create_dir_all(&dir)
        .map_err(|error| Failure::io(format_args!("make {}", dir.display()), &error))?;
    if !key.exists() {
        quoin_keys::generate(&key)
            .map_err(|error| Failure::io(format_args!("write {}", key.display()), &error))?;
    }
    for settings in Settings::load(&layout.config(Member::new(Role::Mover, 1)))?.values() {
        settings.init(PATIENCE).await?;
    }
    Ok(())
}
