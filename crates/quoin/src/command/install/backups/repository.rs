//! Creates or opens the repository, and only then installs its key and credentials. So a wrong one can be corrected,
//! although no key is ever replaced.

use super::table::{Table, text_of};
use super::{SetupArgs, directory};
use crate::command::install::CONFIG_DIR;
use crate::command::install::host::Host;
use crate::failure::Failure;
use crate::files::cannot;
use quoin_attach::filesystem::system;
use quoin_backup::{Cause, Error, Key};
use quoin_backup_shell::Location;
use serde::Deserialize;
use std::fs;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Keeps a new key until it is installed, because a run that was interrupted may have created the repository with it.
const PENDING_KEY: &str = "/etc/quoin/new-repository.key";

/// What `quoin backup init` has reported, and where the key came from.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Made {
    pub(super) id: String,
    pub(super) created: bool,
    /// Whether the key was installed before.
    pub(super) had_key: bool,
}

/// A file that the user quoin can read during one attempt. It is beside the mover's, so relative paths mean the same.
struct Staged(PathBuf);

impl Staged {
    fn put(host: &Host, name: &str, text: &str) -> Result<Self, Failure> {
        let path = Path::new(CONFIG_DIR).join(format!(".setup-{name}"));
        host.put_secret(&path, text.as_bytes()).map(|()| Self(path))
    }

    fn path(&self) -> toml::Value {
        self.0.display().to_string().into()
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        // The next run replaces what is left.
        let _ = fs::remove_file(&self.0);
    }
}

/// `accept` is given the repository's id before anything is installed.
pub(super) fn create(
    host: &Host,
    args: &SetupArgs,
    table: &Table,
    accept: impl FnOnce(&str) -> Result<(), Failure>,
) -> Result<Made, Failure> {
    let (target, pending) = (&table.settings.key_file, Path::new(PENDING_KEY));
    let installed = target.exists().then_some(target.as_path());
    if let Some((own, given)) = installed.zip(args.key_file.as_deref())
        && read_key(own)?.0.id() != read_key(given)?.0.id()
    {
        return Err(Failure::failed(format!("{} has another key, and a key is never replaced", own.display()))
            .hint("leave out --key-file, or name a further repository with --repository; `quoin backup key` changes a key"));
    }
    let source = installed.or(args.key_file.as_deref()).unwrap_or(pending);
    let is_key_new = source == pending && !pending.exists();
    if is_key_new && host.step("make a key") {
        quoin_keys::generate(pending).map_err(cannot("write", pending))?;
    }
    if !host.step(format!(
        "create the repository at {} unless it exists, and try every permission",
        table.settings.url
    )) {
        return Ok(Made::default());
    }
    let (key, credentials) = (read_key(source)?.1, args.credentials_file.as_deref().map(read).transpose()?);
    let made = match init(host, table, &key, credentials.as_ref().map(|text| text.as_str())) {
        Err(failure) if failure.message == Error::WrongKey.to_string() && source == pending => {
            if is_key_new {
                fs::remove_file(pending).map_err(cannot("delete", pending))?;
            }
            return Err(Failure::failed(format!("there is a repository at {} already", table.settings.url))
                .hint("give its key with --key-file, or choose another place"));
        }
        made => made?,
    };
    accept(&made.id)?;
    if installed.is_none() && host.step(format!("write {}", target.display())) {
        host.put_secret(target, key.as_bytes())?;
    }
    if source == pending {
        fs::remove_file(pending).map_err(cannot("delete", pending))?;
    }
    if let Some((text, path)) =
        credentials.zip(table.values.get("credentials_file").and_then(toml::Value::as_str))
    {
        let path = Path::new(CONFIG_DIR).join(path);
        if read(&path).ok().as_ref() != Some(&text) && host.step(format!("write {}", path.display())) {
            host.put_secret(&path, text.as_bytes())?;
        }
    }
    Ok(Made { had_key: installed.is_some(), ..made })
}

fn read(path: &Path) -> Result<Zeroizing<String>, Failure> {
    quoin_input::read_text(path).map_err(cannot("read", path))
}

fn read_key(path: &Path) -> Result<(Key, Zeroizing<String>), Failure> {
    let text = read(path)?;
    let key = Key::from_file(&text).ok_or_else(|| {
        Failure::bad_usage(format!("{} is not a key file", path.display()))
            .hint("a key file has 64 hexadecimal digits")
    })?;
    Ok((key, text))
}

/// Runs `quoin backup init` as the mover's user. What root created in a directory, the mover could not change.
fn init(host: &Host, table: &Table, key: &str, credentials: Option<&str>) -> Result<Made, Failure> {
    let key = Staged::put(host, "key", key)?;
    let credentials = credentials.map(|text| Staged::put(host, "credentials", text)).transpose()?;
    let mut values = table.values.clone();
    values.insert("key_file".to_owned(), key.path());
    values.extend(credentials.as_ref().map(|file| ("credentials_file".to_owned(), file.path())));
    let settings = Staged::put(host, "settings", &text_of(&table.name, &values))?;
    let output = system("setpriv")
        .args(["--reuid=quoin", "--regid=quoin", "--init-groups", "/usr/bin/quoin", "backup", "init"])
        .args(["--output=json", "--wait=20s", "--config"])
        .arg(&settings.0)
        .current_dir("/")
        .output()
        .map_err(cannot("run", Path::new("setpriv")))?;
    #[derive(Deserialize)]
    struct Refused {
        error: Failure,
    }
    let printed = if output.status.success() { &output.stdout } else { &output.stderr };
    match (serde_json::from_slice::<Refused>(printed), serde_json::from_slice::<Made>(printed)) {
        (Ok(Refused { error }), _) => Err(explain(table, error)?),
        (_, Ok(made)) => Ok(made),
        _ => Err(Failure::failed(format!(
            "cannot run `quoin backup init`: {}",
            String::from_utf8_lossy(printed).trim()
        ))),
    }
}

/// Puts the failure of that command into this one's terms.
fn explain(table: &Table, failure: Failure) -> Result<Failure, Failure> {
    let message = failure.message.replace(&format!("{CONFIG_DIR}/.setup-credentials"), "--credentials-file");
    let is_directory = matches!(table.settings.location, Location::Directory(_));
    let is_denied = is_directory && message.contains(&Cause::Denied.to_string());
    let failure = Failure { message, ..failure };
    Ok(if is_denied { failure.hint(directory::hint()?) } else { failure })
}
