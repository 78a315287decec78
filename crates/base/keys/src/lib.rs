//! Makes key files, and finds the keys of encrypted volumes by name: in a directory, or by running a program.
//!
//! A key is fetched each time it is needed and forgotten at once, so a new or changed one needs no restart. No error
//! repeats what a file contains or what the program has printed.

mod error;
mod generate;

pub use error::KeyError;
pub use generate::generate;

use error::Cause;
use quoin_cipher::{DataKey, WrappingKey};
use quoin_types::{KeyName, WrappedKey};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::Command;
use zeroize::Zeroizing;

/// How long fetching a key may take.
const FETCH_MAX: Duration = Duration::from_secs(10);
/// Whatever is this long is not a key.
const TEXT_BYTES_MAX: usize = 256;

/// Where keys are found.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct KeyStore {
    /// A directory with a file for each key.
    pub dir: Option<PathBuf>,
    /// A program that prints the key whose name is its argument. It is asked for those that the directory lacks.
    pub command: Option<PathBuf>,
}

/// It has all its room from the start, so that no copy of a key is left behind when it grows.
type Text = Zeroizing<Vec<u8>>;

impl KeyStore {
    /// Unwraps a data key.
    ///
    /// # Errors
    /// The key that it names is missing or wrong.
    pub async fn unwrap(&self, wrapped: &WrappedKey) -> Result<DataKey, KeyError> {
        let (key, origin) = self.fetch(wrapped.name()).await?;
        key.unwrap(wrapped).map_err(|error| KeyError::new(wrapped.name(), Cause::Unwrap(origin, error)))
    }

    /// Wraps a data key with the key of this name; a new one, if none is given.
    ///
    /// # Errors
    /// That key is missing.
    pub async fn wrap(&self, name: &KeyName, data_key: Option<DataKey>) -> Result<WrappedKey, KeyError> {
        let (key, _) = self.fetch(name).await?;
        let data_key = data_key.map_or_else(|| DataKey::generate(getrandom::fill), Ok);
        Ok(key.wrap(name.clone(), &data_key.map_err(|error| KeyError::new(name, Cause::Random(error)))?))
    }

    /// A key, and the file or program that it came from.
    async fn fetch(&self, name: &KeyName) -> Result<(WrappingKey, PathBuf), KeyError> {
        quoin_os::resources::forbid_core_dumps();
        let found =
            tokio::time::timeout(FETCH_MAX, self.find(name)).await.unwrap_or(Err(Cause::Slow(FETCH_MAX)));
        let parsed = found.and_then(|(bytes, origin)| match parse(&bytes) {
            Some(key) => Ok((key, origin)),
            None => Err(Cause::Malformed(origin)),
        });
        parsed.map_err(|cause| KeyError::new(name, cause))
    }

    async fn find(&self, name: &KeyName) -> Result<(Text, PathBuf), Cause> {
        if let Some(path) = self.dir.as_ref().map(|dir| dir.join(name.as_str())) {
            match read(path.clone()).await {
                Ok(text) => return Ok((text, path)),
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(Cause::Unreadable(path, error));
                }
                Err(_) if self.command.is_none() => return Err(Cause::Missing(path)),
                Err(_) => {}
            }
        }
        let program = self.command.clone().ok_or(Cause::NoStore)?;
        Ok((run(&program, name).await?, program))
    }
}

/// Whether a file has a key, and nothing else.
///
/// # Errors
/// It cannot be read.
pub fn is_key_file(path: &Path) -> io::Result<bool> {
    quoin_os::resources::forbid_core_dumps();
    Ok(parse(&quoin_input::read(path, quoin_input::TEXT_BYTES_MAX)?).is_some())
}

fn parse(bytes: &[u8]) -> Option<WrappingKey> {
    let text = quoin_input::text(bytes).ok().filter(|text| text.len() < TEXT_BYTES_MAX)?;
    WrappingKey::parse(text.as_bytes())
}

fn empty_text() -> Text {
    Zeroizing::new(Vec::with_capacity(2 * TEXT_BYTES_MAX))
}

async fn read(path: PathBuf) -> io::Result<Text> {
    let read = move || quoin_input::read(&path, quoin_input::TEXT_BYTES_MAX);
    tokio::task::spawn_blocking(read).await?
}

async fn run(program: &Path, name: &KeyName) -> Result<Text, Cause> {
    let failed = |error| Cause::NotRun(program.to_owned(), error);
    // A script that traces itself prints the key among its errors, so those must not reach our log.
    let mut child = Command::new(program)
        .arg(name.as_str())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let (mut text, output) = (empty_text(), child.stdout.take().expect("it is piped"));
    if output.take(TEXT_BYTES_MAX as u64).read_to_end(&mut text).await.map_err(failed)? == TEXT_BYTES_MAX {
        return Err(Cause::Malformed(program.to_owned()));
    }
    let status = child.wait().await.map_err(failed)?;
    if status.success() { Ok(text) } else { Err(Cause::Failed(program.to_owned(), status)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn name(text: &str) -> KeyName {
        text.parse().unwrap()
    }

    /// The directory has the key `a`, and the command runs this script.
    fn store(dir: &Path, script: &str) -> KeyStore {
        std::fs::write(dir.join("a"), format!("{}\n", "a1".repeat(32))).unwrap();
        let command = dir.join("command");
        std::fs::write(&command, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(&command, std::fs::Permissions::from_mode(0o700)).unwrap();
        KeyStore { dir: Some(dir.to_owned()), command: Some(command) }
    }

    #[tokio::test]
    async fn a_data_key_moves_from_a_file_to_a_command() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path(), &format!("test \"$*\" = b && echo {}", "b2".repeat(32)));
        let first = store.wrap(&name("a"), None).await.unwrap();
        assert_ne!(store.wrap(&name("a"), None).await.unwrap().id(), first.id());
        let second = store.wrap(&name("b"), Some(store.unwrap(&first).await.unwrap())).await.unwrap();
        std::fs::remove_file(dir.path().join("a")).unwrap();
        assert_eq!((second.name(), store.unwrap(&second).await.unwrap().id()), (&name("b"), first.id()));
        assert!(store.unwrap(&first).await.is_err(), "no key is remembered");
    }

    #[tokio::test]
    async fn every_failure_names_its_cause_and_repeats_no_secret() {
        let dir = tempfile::tempdir().unwrap();
        let files = KeyStore { command: None, ..store(dir.path(), "") };
        let wrapped = files.wrap(&name("a"), None).await.unwrap();
        let expect = async |store: &KeyStore, cause: &str| {
            let error = store.unwrap(&wrapped).await.unwrap_err();
            let said = format!("{error} {} {error:?}", error.hint());
            assert!(said.contains("key `a`") && said.contains(cause) && !said.contains("c3c3c3"), "{said}");
        };
        let (file, secret) = (dir.path().join("a"), "c3".repeat(32));
        for (text, cause) in [
            (secret.clone(), "not the key that the volume"),
            (secret[2..].to_owned(), "64 hexadecimal digits"),
            (format!("{secret}{}x", " ".repeat(TEXT_BYTES_MAX)), "64 hexadecimal digits"),
        ] {
            std::fs::write(&file, text).unwrap();
            expect(&files, cause).await;
        }
        std::fs::remove_file(&file).unwrap();
        expect(&files, "does not exist").await;
        std::fs::create_dir(&file).unwrap();
        expect(&files, "cannot read").await;
        std::fs::remove_dir(&file).unwrap();
        expect(&KeyStore::default(), "`keys_dir`").await;
        expect(&KeyStore { dir: None, command: Some(dir.path().join("none")) }, "cannot run").await;
        for (script, cause) in [
            (format!("echo {secret}; echo {secret} >&2; exit 3"), "exit status: 3"),
            (format!("exec yes {secret}"), "64 hexadecimal digits"),
            (String::new(), "64 hexadecimal digits"),
        ] {
            expect(&KeyStore { dir: None, ..store(dir.path(), &script) }, cause).await;
        }
    }

    #[tokio::test]
    async fn a_key_is_the_same_when_powershell_has_saved_it() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path(), "");
        let wrapped = store.wrap(&name("a"), None).await.unwrap();
        let text = format!("\u{feff}{}\r\n", "a1".repeat(32));
        let utf_16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(dir.path().join("a"), utf_16).unwrap();
        store.unwrap(&wrapped).await.unwrap();
    }

    #[tokio::test]
    async fn the_hint_for_a_malformed_volume_key_warns_against_a_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path(), "");
        let wrapped = store.wrap(&name("a"), None).await.unwrap();
        let utf_16: Vec<u8> = "a1".repeat(32).encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(dir.path().join("a"), utf_16).unwrap();
        let hint = store.unwrap(&wrapped).await.unwrap_err().hint();
        assert!(hint.contains("UTF-8") && hint.contains("cannot open existing volumes"), "{hint}");
    }

    #[tokio::test]
    async fn a_process_that_fetches_a_key_dumps_no_core() {
        let dir = tempfile::tempdir().unwrap();
        // The command inherits the limit.
        let script = format!("test \"$(ulimit -H -c)\" = 0 && echo {}", "b2".repeat(32));
        store(dir.path(), &script).wrap(&name("b"), None).await.unwrap();
    }

    #[tokio::test]
    async fn a_command_that_hangs_is_given_up() {
        let dir = tempfile::tempdir().unwrap();
        let error = store(dir.path(), "exec sleep 600").wrap(&name("b"), None).await.unwrap_err();
        assert!(error.to_string().contains("10 seconds"), "{error}");
    }
}
