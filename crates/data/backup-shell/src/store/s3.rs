//! A bucket as a store.
//!
//! Without credentials, `object_store` asks the cloud's metadata service. So it always gets explicit ones, unless the user
//! has asked for an instance role, and none of the `AWS_…` variables reaches it otherwise.

use super::connector::{Connector, Timeout};
use super::credentials::CredentialsFile;
use super::trouble::{innermost, of_request};
use super::{Limit, push_listed};
use crate::Error;
use crate::secrets::read_customer_key;
use crate::settings::{Access, Encryption, S3, amazon_endpoint};
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use object_store::path::Path;
use object_store::{
    BackoffConfig, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutOptions, RetryConfig,
};
use quoin_backup::{Cause, Listed, Trouble};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Uploads up to this size must be answered as soon as other requests.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// The time for a larger one: four packs at once get through at about 1 Mbit/s.
pub(super) const UPLOAD_MAX: Duration = Duration::from_secs(600);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The time for a program to finish writing new credentials.
const RENEWAL: Duration = Duration::from_millis(200);

/// How Kubernetes and container services on AWS tell a process its role.
const ROLE_VARIABLES: [(&str, Setting); 6] = [
    ("AWS_ENDPOINT_URL_STS", Setting::StsEndpoint),
    ("AWS_ROLE_ARN", Setting::RoleArn),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", Setting::WebIdentityTokenFile),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Setting::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", Setting::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", Setting::ContainerAuthorizationTokenFile),
];

#[derive(Debug)]
pub(super) struct Client {
    objects: Box<dyn ObjectStore>,
    /// The same with a timeout that allows for large uploads.
    uploads: Box<dyn ObjectStore>,
    prefix: Path,
}

impl Client {
    pub(super) fn new(place: &S3, patience: Duration) -> Result<Self, Error> {
        let builder = builder(place, patience)?;
        let build =
            |timeout| match builder.clone().with_http_connector(Connector::new(place, timeout)?).build() {
                Ok(client) => Ok(Box::new(client)),
                Err(error) => Err(Error::settings(
                    format!("cannot create a client for S3: {}", innermost(&error)),
                    "if this machine has no certificates of authorities, install them or set `ca_file`",
                )),
            };
        Ok(Self {
            objects: build(Timeout::Silence(patience / 2))?,
            uploads: build(Timeout::Total(UPLOAD_MAX))?,
            prefix: Path::parse(&place.prefix).expect("the settings were checked"),
        })
    }

    fn path(&self, name: &str) -> Result<Path, Trouble> {
        super::parse_path(&format!("{}/{name}", self.prefix))
    }

    pub(super) async fn get(
        &self,
        name: &str,
        range: Range<u64>,
        limit: Option<&Limit>,
    ) -> Result<Bytes, Trouble> {
        let (path, start) = (self.path(name)?, range.start);
        match self.download(&path, range, limit).await.map_err(|error| of_request(&error)) {
            // A range that begins beyond the end is refused, but must come back empty: the object is damaged.
            Err(Trouble { cause: Cause::Other, .. })
                if self.objects.head(&path).await.is_ok_and(|found| found.size <= start) =>
            {
                Ok(Bytes::new())
            }
            result => result,
        }
    }

    async fn download(
        &self,
        path: &Path,
        range: Range<u64>,
        limit: Option<&Limit>,
    ) -> object_store::Result<Bytes> {
        let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
        let found = self.objects.get_opts(path, options).await?;
        let Some(limit) = limit else { return found.bytes().await };
        let mut data = Vec::with_capacity((found.range.end - found.range.start) as usize);
        // Taking the reply slowly makes TCP hold the server back.
        let mut parts = found.into_stream();
        while let Some(part) = parts.try_next().await? {
            data.extend_from_slice(&part);
            limit.wait_for(part).await;
        }
        Ok(data.into())
    }

    pub(super) async fn put(&self, name: &str, data: Bytes, limit: Option<&Limit>) -> Result<(), Trouble> {
        let mut options = PutOptions::default();
        match limit {
            Some(limit) if is_large(&data) => drop(options.extensions.insert(limit.clone())),
            Some(limit) => limit.wait_for(data.clone()).await,
            None => {}
        }
        let store = if is_large(&data) { &self.uploads } else { &self.objects };
        let put = store.put_opts(&self.path(name)?, data.into(), options).await;
        put.map(drop).map_err(|error| of_request(&error))
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), Trouble> {
        self.objects.delete(&self.path(name)?).await.map_err(|error| of_request(&error))
    }

    pub(super) async fn list(&self, folder: &str) -> Result<Vec<Listed>, Trouble> {
        let path = self.path(folder)?;
        let (mut objects, mut listed) = (self.objects.list(Some(&path)), Vec::new());
        while let Some(ObjectMeta { location, size, .. }) =
            objects.try_next().await.map_err(|error| of_request(&error))?
        {
            let rest = location.as_ref().strip_prefix(path.as_ref()).filter(|rest| rest.starts_with('/'));
            // Some consoles create an empty object for each folder.
            let Some(rest) = rest else { continue };
            push_listed(&mut listed, Listed { name: format!("{folder}{rest}"), bytes: size })?;
        }
        Ok(listed)
    }
}

pub(super) fn is_large(upload: &[u8]) -> bool {
    upload.len() > SMALL_BYTES_MAX
}

/// Makes a call once more where the repetitions of `object_store` fall short. Those keep their signature although the
/// credentials may have been replaced, and the first try of a long call may use up all their patience.
pub(super) async fn persist<T, F>(is_long: bool, call: impl Fn() -> F) -> Result<T, Trouble>
where
    F: Future<Output = Result<T, Trouble>>,
{
    match call().await {
        Err(Trouble { cause: Cause::Credentials, .. }) => tokio::time::sleep(RENEWAL).await,
        Err(Trouble { cause: Cause::Unreachable, .. }) if is_long => {}
        result => return result,
    }
    call().await
}

fn builder(place: &S3, patience: Duration) -> Result<AmazonS3Builder, Error> {
    let backoff = BackoffConfig { max_backoff: BACKOFF_MAX, ..BackoffConfig::default() };
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&place.bucket)
        .with_endpoint(&place.endpoint)
        .with_allow_http(place.is_plain())
        .with_region(&place.region)
        .with_virtual_hosted_style_request(place.virtual_hosted)
        // Every server knows the plain DELETE, and it tells for each object why it was refused.
        .with_disable_bulk_delete(true)
        .with_retry(RetryConfig { backoff, max_retries: usize::MAX, retry_timeout: patience });
    if place.upload_checksums {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    match &place.encryption {
        Some(Encryption::ByServer { kind, kms_key_id }) => {
            // The library does not export the type of these settings.
            let setting = |name: &str| name.parse::<Setting>().expect("the library has this setting");
            builder = builder.with_config(setting("aws_server_side_encryption"), *kind);
            if let Some(id) = kms_key_id {
                builder = builder.with_config(setting("aws_sse_kms_key_id"), id);
            }
        }
        Some(Encryption::CustomerKey(path)) => {
            builder = builder.with_ssec_encryption(read_customer_key(path)?);
        }
        None => {}
    }
    Ok(match &place.access {
        Access::File(path) => {
            builder.with_credentials(Arc::new(CredentialsFile::open(path, place.profile.clone())?))
        }
        Access::InstanceRole => {
            // The library only knows the domain of the main partition.
            let builder = builder.with_config(Setting::StsEndpoint, amazon_endpoint("sts", &place.region));
            let set =
                ROLE_VARIABLES.into_iter().filter_map(|(name, key)| Some((key, std::env::var(name).ok()?)));
            set.fold(builder, |builder, (key, value)| builder.with_config(key, value))
        }
    })
}
