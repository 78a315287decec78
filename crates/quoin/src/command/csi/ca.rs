//! `quoin csi ca`: gives a manager's pod its CAs, and publishes their certificates for the other pods.
//!
//! The pod does not mount the Secrets, because the first install has none yet, and the chart cannot make one that stays
//! the same under tools that render it again and again.

use crate::failure::Failure;
use crate::runtime::block_on;
use quoin_kubernetes::Kubernetes;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The namespace of Quoin's pods
    #[arg(long, value_name = "NAME")]
    namespace: String,
    /// The Secrets, each with the entries tls.crt and tls.key
    #[arg(long, value_name = "LIST", value_delimiter = ',', required = true)]
    secrets: Vec<String>,
    /// Those of them that are created with a new CA if they do not exist
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    generate: Vec<String>,
    /// This manager's number
    #[arg(long, value_name = "N")]
    id: u32,
    /// The number of managers
    #[arg(long, value_name = "N")]
    replicas: u32,
    /// The directory that gets a file SECRET.pem for each Secret
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Check the arguments, without doing anything
    #[arg(long)]
    check_config: bool,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    if args.check_config {
        return Ok(());
    }
    block_on(provide(args))
}

async fn provide(args: &Args) -> Result<(), Failure> {
    let failed = |error: quoin_kubernetes::Error| Failure::failed(error.to_string());
    let kubernetes = Kubernetes::from_environment().await.map_err(failed)?;
    let mut certificates = String::new();
    for secret in &args.secrets {
        let ca =
            kubernetes.ca(&args.namespace, secret, args.generate.contains(secret)).await.map_err(failed)?;
        let path = args.dir.join(format!("{secret}.pem"));
        write(&path, &ca.file)
            .map_err(|error| Failure::io(format_args!("write {}", path.display()), &error))?;
        certificates.push_str(&ca.certificate);
    }
    kubernetes.publish_cas(&args.namespace, args.id, args.replicas, &certificates).await.map_err(failed)
}

/// The manager starts only after this command has succeeded, so it never sees half a file.
fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?.write_all(content)
}
