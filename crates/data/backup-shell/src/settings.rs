//! The tables `[repositories.NAME]` of a mover's configuration file. It leaves the rest of that file to the mover.
//!
//! No message quotes a line of the file or a value that it refuses, because somebody may have put a secret there.

use crate::Error;
use crate::secrets::read_text;
use quoin_types::units::duration::Period;
use quoin_types::units::rate::Rate;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use url::{Host, Url};

const NAME_BYTES_MAX: usize = 63;
const HOST_BYTES_MAX: usize = 253;
/// S3 allows 1,024 bytes in a name, and ours take up to 150.
const PREFIX_BYTES_MAX: usize = 800;
const KMS_KEY_ID_BYTES_MAX: usize = 2048;
const READ_BACK_EVERY: Duration = Duration::from_secs(30 * 86_400);
/// 100 Mbit/s, which is 29 TiB in that time.
const READ_BACK_RATE: u64 = 12_500_000;
/// At this rate, a pack takes two minutes.
const READ_BACK_RATE_MIN: u64 = 125_000;
/// The partitions of AWS that have a domain of their own, by how the names of their regions begin.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-isof-", "csp.hci.ic.gov"),
];
const HINT: &str = "docs/reference/repositories.md lists a repository's settings";

/// The settings of a repository. They name the files with its secrets, and contain none.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// Where it is, as it was written.
    pub url: String,
    /// Where it is.
    pub location: Location,
    /// The file with its key.
    pub key_file: PathBuf,
    /// How its backups are read back.
    pub read_back: ReadBack,
}

/// How movers read the backups in a repository back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadBack {
    /// Within which time every object is read. `None`: only after damage.
    pub every: Option<Duration>,
    /// How fast at most. This wins over the time.
    pub bytes_per_second: u64,
}

/// Where a repository is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Location {
    /// In a directory.
    Directory(PathBuf),
    /// In a bucket.
    S3(S3),
}

/// A place in a bucket, and how to get there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct S3 {
    pub(crate) bucket: String,
    pub(crate) prefix: String,
    pub(crate) region: String,
    /// With `virtual_hosted`, it includes the bucket.
    pub(crate) endpoint: String,
    pub(crate) access: Access,
    pub(crate) profile: Option<String>,
    pub(crate) encryption: Option<Encryption>,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) virtual_hosted: bool,
    pub(crate) upload_checksums: bool,
}

impl S3 {
    /// Whether it is reached without TLS.
    pub(crate) fn is_plain(&self) -> bool {
        self.endpoint.starts_with("http://")
    }
}

/// Where the credentials for a bucket come from. There is no default, so that no metadata service is asked by accident.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Access {
    /// From this file.
    File(PathBuf),
    /// From the cloud: the role of the pod, the container or the machine.
    InstanceRole,
}

/// How the server is asked to encrypt objects, on top of our own encryption.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Encryption {
    /// With a key that it has.
    ByServer { kind: &'static str, kms_key_id: Option<String> },
    /// With the key in this file, which every request brings along.
    CustomerKey(PathBuf),
}

#[derive(Deserialize)]
struct File {
    #[serde(default)]
    repositories: BTreeMap<String, Written>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    url: String,
    key_file: PathBuf,
    read_back_every: Option<String>,
    read_back_rate: Option<String>,
    region: Option<String>,
    endpoint: Option<String>,
    credentials_file: Option<PathBuf>,
    credentials_profile: Option<String>,
    instance_role: Option<bool>,
    ca_file: Option<PathBuf>,
    virtual_hosted: Option<bool>,
    upload_checksums: Option<bool>,
    server_side_encryption: Option<String>,
    kms_key_id: Option<String>,
    customer_key_file: Option<PathBuf>,
}

impl Settings {
    /// The files with its key and its credentials.
    pub fn secret_files(&self) -> Vec<PathBuf> {
        let mut files = vec![self.key_file.clone()];
        if let Location::S3(S3 { access: Access::File(file), .. }) = &self.location {
            files.push(file.clone());
        }
        if let Location::S3(S3 { encryption: Some(Encryption::CustomerKey(file)), .. }) = &self.location {
            files.push(file.clone());
        }
        files
    }

    /// The repositories in a file, by their names. Relative paths start at the file's directory.
    ///
    /// # Errors
    /// The file cannot be read, or a setting is wrong.
    pub fn load(path: &Path) -> Result<BTreeMap<String, Self>, Error> {
        Self::parse(&read_text(path, HINT)?, path)
    }

    /// The same for a text that is, or will be, in the file at this path.
    ///
    /// # Errors
    /// A setting is wrong.
    pub fn parse(text: &str, path: &Path) -> Result<BTreeMap<String, Self>, Error> {
        let refusal = |why: &str| Error::settings(format!("{}: {why}", path.display()), HINT);
        let file: File = toml::from_str(text).map_err(|error| {
            let place = quoin_input::place(text, error.span().map_or(0, |span| span.start));
            // Serde puts a string that it refuses in double quotes.
            let why = error.message().split('"').next().unwrap_or_default().trim_end();
            refusal(&format!("{place}: {}", why.escape_debug()))
        })?;
        let dir = path.parent().unwrap_or(Path::new(""));
        let checked = file.repositories.into_iter().map(|(name, written)| {
            if !is_word(&name) || name.len() > NAME_BYTES_MAX {
                return Err(refusal("a repository's name has up to 63 letters, digits, `-`, `.` and `_`"));
            }
            let settings = written.check(dir).map_err(|why| refusal(&format!("repository {name}: {why}")))?;
            Ok((name, settings))
        });
        checked.collect()
    }
}

impl Written {
    fn check(self, dir: &Path) -> Result<Settings, &'static str> {
        let location = match self.url.split_once("://") {
            _ if self.url.contains(char::is_control) => return Err("`url` has a control character"),
            Some(("s3", rest)) => Location::S3(self.s3(rest, dir)?),
            Some(("file", _)) if self.has_s3_settings() => {
                return Err("a directory has only `url`, `key_file` and the settings for reading back");
            }
            Some(("file", path)) if path.starts_with('/') => Location::Directory(path.into()),
            _ => return Err("`url` must be s3://BUCKET/PREFIX or file:///DIRECTORY"),
        };
        let read_back = self.read_back()?;
        Ok(Settings { url: self.url, location, key_file: dir.join(self.key_file), read_back })
    }

    fn read_back(&self) -> Result<ReadBack, &'static str> {
        let every = match self.read_back_every.as_deref() {
            None => Some(READ_BACK_EVERY),
            Some("never") => None,
            Some(text) => {
                let every = text.parse().ok().filter(|Period(every)| every.as_secs() > 0);
                Some(every.ok_or("`read_back_every` must be a time such as 90d, or never")?.0)
            }
        };
        let rate =
            self.read_back_rate.as_deref().map_or(Some(Rate(READ_BACK_RATE)), |text| text.parse().ok());
        let rate = rate.filter(|rate| rate.0 >= READ_BACK_RATE_MIN);
        let Rate(bytes_per_second) = rate.ok_or("`read_back_rate` must be a rate of at least 1Mbit/s")?;
        Ok(ReadBack { every, bytes_per_second })
    }

    fn has_s3_settings(&self) -> bool {
        self.region.is_some()
            || self.endpoint.is_some()
            || self.credentials_profile.is_some()
            || self.server_side_encryption.is_some()
            || self.kms_key_id.is_some()
            || self.customer_key_file.is_some()
            || self.credentials_file.as_ref().or(self.ca_file.as_ref()).is_some()
            || self.instance_role.or(self.virtual_hosted).or(self.upload_checksums).is_some()
    }

    fn encryption(&self, endpoint: &str, dir: &Path) -> Result<Option<Encryption>, &'static str> {
        let written = self.server_side_encryption.as_deref();
        if let Some(id) = &self.kms_key_id {
            if !written.is_some_and(|kind| kind.starts_with("aws:kms")) {
                return Err("`kms_key_id` needs `server_side_encryption` with aws:kms or aws:kms:dsse");
            }
            if !(1..=KMS_KEY_ID_BYTES_MAX).contains(&id.len())
                || !id.bytes().all(|byte| byte.is_ascii_graphic())
            {
                return Err("`kms_key_id` must be the id, alias or ARN of a key");
            }
        }
        match (written, &self.customer_key_file) {
            (None, None) => Ok(None),
            (Some(_), Some(_)) => Err("set either `server_side_encryption` or `customer_key_file`"),
            (None, Some(_)) if endpoint.starts_with("http://") => {
                Err("`customer_key_file` needs an `endpoint` with https")
            }
            (None, Some(file)) => Ok(Some(Encryption::CustomerKey(dir.join(file)))),
            (Some(written), None) => {
                let kind = ["AES256", "aws:kms", "aws:kms:dsse"].into_iter().find(|kind| *kind == written);
                let kind = kind.ok_or("`server_side_encryption` must be AES256, aws:kms or aws:kms:dsse")?;
                Ok(Some(Encryption::ByServer { kind, kms_key_id: self.kms_key_id.clone() }))
            }
        }
    }

    fn s3(&self, bucket_and_prefix: &str, dir: &Path) -> Result<S3, &'static str> {
        let (bucket, prefix) = bucket_and_prefix.split_once('/').unwrap_or((bucket_and_prefix, ""));
        let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
        if !is_word(bucket) || bucket.len() > 255 {
            return Err("the bucket in `url` may only have letters, digits, `-`, `.` and `_`");
        }
        if prefix.len() > PREFIX_BYTES_MAX || object_store::path::Path::parse(prefix).is_err() {
            return Err("the prefix in `url` is too long, or has an empty part, `.` or `..`");
        }
        let region = match (&self.region, &self.endpoint) {
            (Some(region), _) if is_word(region) && region.len() <= NAME_BYTES_MAX => region.clone(),
            (Some(_), _) => return Err("`region` may only have letters, digits, `-`, `.` and `_`"),
            (None, Some(_)) => "us-east-1".to_owned(),
            (None, None) => return Err("set `region` for Amazon S3, or `endpoint` for another server"),
        };
        let virtual_hosted = self.virtual_hosted.unwrap_or(false);
        let server = self.endpoint.clone().unwrap_or_else(|| amazon_endpoint("s3", &region));
        let server =
            origin(&server).ok_or("`endpoint` must be https://HOST or http://HOST, with an optional port")?;
        let endpoint = match virtual_hosted {
            true => origin(&server.replacen("://", &format!("://{bucket}."), 1))
                .ok_or("with `virtual_hosted`, the bucket and `endpoint` must make up a host's name")?,
            false => server,
        };
        let access = match (&self.credentials_file, self.instance_role.unwrap_or(false)) {
            (Some(file), false) => Access::File(dir.join(file)),
            (None, true) if self.credentials_profile.is_some() => {
                return Err("`credentials_profile` needs `credentials_file`");
            }
            (None, true) => Access::InstanceRole,
            _ => return Err("set either `credentials_file` or `instance_role = true`"),
        };
        let encryption = self.encryption(&endpoint, dir)?;
        Ok(S3 {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
            region,
            endpoint,
            access,
            profile: self.credentials_profile.clone(),
            encryption,
            ca_file: self.ca_file.as_ref().map(|file| dir.join(file)),
            virtual_hosted,
            upload_checksums: self.upload_checksums.unwrap_or(false),
        })
    }
}

/// Where a service of AWS is reached in a region.
pub(crate) fn amazon_endpoint(service: &str, region: &str) -> String {
    let partition = PARTITIONS.into_iter().find(|(start, _)| region.starts_with(start));
    format!("https://{service}.{region}.{}", partition.map_or("amazonaws.com", |(_, domain)| domain))
}

fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

/// The usual spelling of a URL that names only a server. `object_store` panics on one that it cannot parse.
fn origin(text: &str) -> Option<String> {
    let url = Url::parse(text).ok().filter(|url| ["http", "https"].contains(&url.scheme()))?;
    let is_plain = match url.host()? {
        Host::Domain(name) => is_word(name) && name.len() <= HOST_BYTES_MAX,
        Host::Ipv4(_) | Host::Ipv6(_) => true,
    };
    let origin = url.origin().ascii_serialization();
    (is_plain && url.as_str() == format!("{origin}/")).then_some(origin)
}
