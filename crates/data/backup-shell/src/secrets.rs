//! Key files, credentials and random numbers. No message shows what a file contains.

use crate::Error;
use object_store::aws::AwsCredential;
use quoin_backup::Key;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use zeroize::Zeroizing;

const SECRET_BYTES_MAX: u64 = 64 << 10;

/// Bytes from the kernel's secure source, for keys and for the ids of jobs and pins.
///
/// # Panics
/// If the kernel has no such source.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the kernel provides random numbers");
    bytes
}

pub(crate) fn read_key(path: &Path) -> Result<Key, Error> {
    const HINT: &str = "`key_file` must name a file that `quoin key generate` has written";
    quoin_os::resources::forbid_core_dumps();
    let key = Key::from_file(&read_text(path, SECRET_BYTES_MAX, HINT)?);
    key.ok_or_else(|| Error::settings(format!("{} is not a key file", path.display()), HINT))
}

/// Reads one profile in the format of Amazon's tools.
pub(crate) fn read_credentials(path: &Path) -> Result<AwsCredential, Error> {
    const HINT: &str = "it needs the lines `aws_access_key_id = …` and `aws_secret_access_key = …`, and may have \
                        `aws_session_token = …`";
    const NAMES: [&str; 3] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
    let refusal = |why: String| Error::settings(format!("the credentials in {} {why}", path.display()), HINT);
    let (text, mut values) = (read_text(path, SECRET_BYTES_MAX, HINT)?, [None, None, None]);
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with(['#', ';', '[']) {
            continue;
        }
        let understood = line.split_once('=').and_then(|(name, value)| {
            let slot = NAMES.iter().position(|known| name.trim().eq_ignore_ascii_case(known))?;
            let value = value.trim().trim_matches(['"', '\'']);
            (!value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic())).then_some((slot, value))
        });
        let (slot, value) = understood.ok_or_else(|| refusal(format!("are not valid in line {number}")))?;
        if values[slot].replace(value.to_owned()).is_some() {
            return Err(refusal(format!("have `{}` twice; keep only one profile", NAMES[slot])));
        }
    }
    match values {
        [Some(key_id), Some(secret_key), token] => Ok(AwsCredential { key_id, secret_key, token }),
        _ => Err(refusal("are incomplete".to_owned())),
    }
}

/// The text of a small file, without the byte order mark that some editors write.
pub(crate) fn read_text(path: &Path, bytes_max: u64, hint: &'static str) -> Result<Zeroizing<String>, Error> {
    let refusal =
        |why: &dyn std::fmt::Display| Error::settings(format!("cannot read {}: {why}", path.display()), hint);
    let mut bytes = Zeroizing::new(Vec::with_capacity(bytes_max as usize + 1));
    let read = File::open(path).and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes));
    if read.map_err(|error| refusal(&error))? as u64 > bytes_max {
        return Err(refusal(&format!("it has more than {bytes_max} bytes")));
    }
    let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| refusal(&"it is not text in UTF-8"))?;
    Ok(Zeroizing::new(text.trim_start_matches('\u{feff}').to_owned()))
}
