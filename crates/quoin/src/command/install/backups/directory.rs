//! Lets the mover's unit write to a repository's directory.

use crate::command::install::host::{Host, id_of_quoin};
use crate::failure::Failure;
use crate::files::{self, cannot};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const DROP_INS: &str = "/etc/systemd/system/quoin-mover.service.d";
/// It does not name the directory. systemd would look at that, and start no mover while its file server is away.
const DROP_IN: &str =
    "# From `quoin backup setup`.\n[Service]\nProtectSystem=full\nReadOnlyPaths=/var/lib/quoin\n";
/// The unit cannot write in these directories: `ProtectHome` and `PrivateTmp` hide some, and the drop-in protects the rest.
const HIDDEN: [&str; 10] =
    ["home", "root", "run/user", "tmp", "var/tmp", "boot", "efi", "etc", "usr", "var/lib/quoin"];
/// One of these is the first thing that a repository gets.
const SIGNS: [&str; 3] = ["format", "keys", "probes"];

/// `is_in_use` says that the cluster has backups there.
pub(super) fn prepare(host: &Host, name: &str, path: &Path, is_in_use: bool) -> Result<(), Failure> {
    let shown = path.display();
    let real = path.canonicalize().ok().filter(|real| real.is_dir()).ok_or_else(|| {
        Failure::not_found(format!("{shown} is not a directory"))
            .hint("create it first, or mount its filesystem")
    })?;
    let mut hidden = HIDDEN.into_iter().map(|name| format!("/{name}"));
    if let Some(hidden) = hidden.find(|hidden| real.starts_with(hidden) || path.starts_with(hidden)) {
        return Err(Failure::bad_usage(format!(
            "the mover's unit cannot use {shown}, because it is below {hidden}"
        ))
        .hint("mount the filesystem elsewhere, for example below /mnt or /srv"));
    }
    // A file server may deny root what it allows the user quoin.
    if let Ok(entries) = files::entries(&real) {
        let is_repository = SIGNS.into_iter().any(|sign| real.join(sign).exists());
        if is_in_use && !is_repository {
            return Err(Failure::failed(format!(
                "{shown} should have the backups of repository {name}, but has none"
            ))
            .hint("mount its filesystem; if that is lost, `quoin backup init` creates a new repository"));
        }
        if !is_repository && !entries.is_empty() {
            return Err(Failure::bad_usage(format!("{shown} has other files"))
                .hint("give the repository an empty directory of its own"));
        }
        give_away(host, &real);
    }
    let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
    if device(&real) == device(Path::new("/")) {
        let warning =
            format!("{shown} is on this machine's system disk, so the backups are lost with the machine");
        host.warn(&[warning], "if a file server or another disk should be mounted there, it is not");
    }
    let file = Path::new(DROP_INS).join("directories.conf");
    if files::read(&file)?.as_deref() != Some(DROP_IN) && host.step(format!("write {}", file.display())) {
        fs::create_dir_all(DROP_INS).map_err(cannot("create", Path::new(DROP_INS)))?;
        files::replace(&file, DROP_IN)?;
    }
    host.run("systemctl", &["daemon-reload"])
}

/// What another user owns may be in use by another machine's mover, so only root's files change hands.
fn give_away(host: &Host, path: &Path) {
    let is_roots = |path: &Path| path.metadata().is_ok_and(|found| found.uid() == 0);
    if is_roots(path) || SIGNS.into_iter().any(|sign| is_roots(&path.join(sign))) {
        // A file server may refuse this and still let the mover write. The next step finds that out.
        let _ = host.run("chown", &["-R", "--from=0", "quoin:", &path.to_string_lossy()]);
    }
}

/// What to do if the user quoin may not use the directory.
pub(super) fn hint() -> Result<String, Failure> {
    let (user, group) = (id_of_quoin("-u")?, id_of_quoin("-g")?);
    Ok(format!(
        "the user quoin must own the directory: on its file server, run `chown -R {user}:{group}` on it; all machines that \
         share it need these ids"
    ))
}
