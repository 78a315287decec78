//! Builds the client for a bucket.
//!
//! Without credentials, `object_store` asks the cloud's metadata service. So it always gets explicit ones, unless the user
//! has asked for an instance role, and none of the `AWS_…` variables reaches it otherwise.

use super::Store;
use super::connector::{Connector, Timeout};
use super::credentials::CredentialsFile;
use crate::Error;
use crate::settings::{Access, S3};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use object_store::{BackoffConfig, RetryConfig};
use std::sync::Arc;
use std::time::Duration;

/// Uploads up to this size must be answered as soon as other requests.
pub(super) const SMALL_BYTES_MAX: usize = 64 << 10;
/// The time for a larger one: four packs at once get through at about 1 Mbit/s.
pub(super) const UPLOAD_MAX: Duration = Duration::from_secs(600);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// How Kubernetes and container services on AWS tell a process its role.
const ROLE_VARIABLES: [(&str, Setting); 5] = [
    ("AWS_ROLE_ARN", Setting::RoleArn),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", Setting::WebIdentityTokenFile),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Setting::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", Setting::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", Setting::ContainerAuthorizationTokenFile),
];

pub(super) fn store(place: &S3, patience: Duration) -> Result<Store, Error> {
    let builder = builder(place, patience)?;
    let build = |timeout| match builder.clone().with_http_connector(Connector::new(place, timeout)?).build() {
        Ok(client) => Ok(Box::new(client)),
        Err(error) => Err(Error::settings(
            format!("cannot create a client for S3: {}", super::trouble::innermost(&error)),
            "if this machine has no certificates of authorities, install them or set `ca_file`",
        )),
    };
    Ok(Store {
        objects: build(Timeout::Silence(patience / 2))?,
        uploads: build(Timeout::Total(UPLOAD_MAX))?,
        prefix: object_store::path::Path::parse(&place.prefix).expect("the settings were checked"),
        directory: None,
        limit: None,
    })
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
    Ok(match &place.access {
        Access::File(path) => builder.with_credentials(Arc::new(CredentialsFile::open(path)?)),
        Access::InstanceRole => {
            let set =
                ROLE_VARIABLES.into_iter().filter_map(|(name, key)| Some((key, std::env::var(name).ok()?)));
            set.fold(builder, |builder, (key, value)| builder.with_config(key, value))
        }
    })
}
