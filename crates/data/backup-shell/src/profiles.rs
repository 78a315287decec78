//! Reads keys from a file in the format of Amazon's tools. It runs no program and assumes no role that the file names.
//! No message shows what the file contains.

use crate::Error;
use crate::secrets::read_text;
use object_store::aws::AwsCredential;
use std::collections::BTreeMap;
use std::path::Path;

const HINT: &str = "a profile needs the lines `aws_access_key_id = …` and `aws_secret_access_key = …`, and may have \
                    `aws_session_token = …`; `credentials_profile` chooses one";
/// The last is the token's former name, which some programs still write.
const NAMES: [&str; 4] =
    ["aws_access_key_id", "aws_secret_access_key", "aws_session_token", "aws_security_token"];
/// A setting with one of these in its name says how to sign in, even if it is mistyped or we do not support it.
const SIGN_IN_WORDS: [&str; 4] = ["aws_", "credential_", "sso_", "login_"];
/// Lines before the first heading belong to it too.
const DEFAULT: &str = "default";

#[derive(Default)]
struct Profile<'a> {
    /// In the order of [`NAMES`].
    values: [Option<&'a str>; 4],
    /// Whether it is meant to provide credentials, and not only settings such as a region.
    signs_in: bool,
    /// What is wrong with it. That only matters if it is chosen.
    fault: Option<String>,
}

/// The keys of this profile. Without one, those of the default profile, or of the only one that has any.
pub(crate) fn read_credentials(path: &Path, profile: Option<&str>) -> Result<AwsCredential, Error> {
    let refusal = |why: &str| Error::settings(format!("the credentials in {} {why}", path.display()), HINT);
    let text = read_text(path, HINT)?;
    let all = parse(&text);
    let with_keys: Vec<&str> =
        all.iter().filter(|(_, one)| one.values[0].is_some()).map(|(name, _)| *name).collect();
    // A fault in the default profile must not make us somebody else.
    let has_default = all[DEFAULT].signs_in || all[DEFAULT].fault.is_some();
    let name = match (profile, with_keys.as_slice()) {
        (Some(name), _) => name,
        _ if has_default || with_keys.is_empty() => DEFAULT,
        (None, [only]) => *only,
        _ => return Err(refusal("have several profiles, and no default")),
    };
    match all.get(name) {
        None => Err(refusal("lack the profile that `credentials_profile` names")),
        Some(Profile { fault: Some(fault), .. }) => Err(refusal(fault)),
        Some(&Profile { values: [Some(key_id), Some(secret_key), token, former], .. }) => Ok(AwsCredential {
            key_id: key_id.to_owned(),
            secret_key: secret_key.to_owned(),
            token: token.or(former).map(str::to_owned),
        }),
        Some(_) if name == DEFAULT => Err(refusal("are incomplete in the default profile")),
        Some(_) => Err(refusal("are incomplete")),
    }
}

fn parse(text: &str) -> BTreeMap<&str, Profile<'_>> {
    let mut all = BTreeMap::from([(DEFAULT, Profile::default())]);
    let mut current = DEFAULT;
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if let Some(heading) = line.strip_prefix('[') {
            let name = heading.split(']').next().unwrap_or_default().trim();
            current = unquoted(name.strip_prefix("profile ").unwrap_or(name));
        } else if !line.is_empty() && !line.starts_with(['#', ';']) {
            let profile = all.entry(current).or_default();
            if let Err(fault) = profile.add_line(line, number) {
                profile.fault.get_or_insert(fault);
            }
        }
    }
    all
}

impl<'a> Profile<'a> {
    fn add_line(&mut self, line: &'a str, number: usize) -> Result<(), String> {
        let invalid = || format!("are not valid in line {number}");
        let (name, value) = line.split_once(['=', ':']).ok_or_else(invalid)?;
        let name = name.trim().to_ascii_lowercase();
        self.signs_in |= SIGN_IN_WORDS.into_iter().any(|word| name.contains(word));
        if name == "role_arn" {
            return Err(format!("name a role in line {number}, but only keys can be used"));
        }
        let Some(slot) = NAMES.iter().position(|known| *known == name) else { return Ok(()) };
        let mut words = value.split_whitespace();
        let value = unquoted(words.next().unwrap_or_default());
        let is_rest_comment = words.next().is_none_or(|word| word.starts_with(['#', ';']));
        if !is_rest_comment || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(invalid());
        }
        if !value.is_empty() && self.values[slot].replace(value).is_some() {
            return Err(format!("have `{name}` twice in one profile"));
        }
        Ok(())
    }
}

fn unquoted(text: &str) -> &str {
    text.trim().trim_matches(['"', '\''])
}
