//! The HTTP clients for a bucket. Those of `object_store` follow redirects, by which a server could send our requests and
//! their session token to any address that this machine reaches.

use super::limit::Paced;
use super::replies::Examined;
use crate::Error;
use crate::secrets::read_text;
use crate::settings::{Access, S3};
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey, ClientOptions};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client};
use std::time::Duration;

const CONNECT_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(super) enum Timeout {
    /// For the reply to begin, and for each further part of it.
    Silence(Duration),
    /// For the whole request.
    Total(Duration),
}

#[derive(Debug)]
pub(super) struct Connector {
    timeout: Timeout,
    certificates: Vec<Certificate>,
    trusts_system: bool,
}

impl Connector {
    pub(super) fn new(place: &S3, timeout: Timeout) -> Result<Self, Error> {
        const HINT: &str = "`ca_file` must name a file with certificates in PEM";
        // The service that hands out a role's credentials has a public certificate, whatever the bucket has.
        let trusts_system =
            place.access == Access::InstanceRole || !place.is_plain() && place.ca_file.is_none();
        let mut certificates = Vec::new();
        if let Some(path) = &place.ca_file {
            let text = read_text(path, HINT)?;
            certificates = Certificate::from_pem_bundle(text.as_bytes()).unwrap_or_default();
            if certificates.is_empty() {
                return Err(Error::settings(format!("{} has no certificate", path.display()), HINT));
            }
        }
        Ok(Self { timeout, certificates, trusts_system })
    }
}

impl HttpConnector for Connector {
    /// Uses only the option `AllowHttp`, which differs between a bucket and the services that hand out credentials.
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() == Some("true");
        let builder = Client::builder()
            .redirect(Policy::none())
            .https_only(!allows_http)
            .user_agent(concat!("quoin/", env!("CARGO_PKG_VERSION")))
            // Large transfers are faster on connections of their own.
            .http1_only()
            .connect_timeout(CONNECT_MAX);
        let builder = match self.timeout {
            Timeout::Silence(max) => builder.read_timeout(max),
            Timeout::Total(max) => builder.timeout(max),
        };
        let builder = match self.trusts_system {
            true => builder.tls_certs_merge(self.certificates.clone()),
            false => builder.tls_certs_only(self.certificates.clone()),
        };
        let client = builder.build();
        client
            .map(|client| HttpClient::new(Examined(Paced(client))))
            .map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })
    }
}
