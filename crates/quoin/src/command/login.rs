//! `quoin login`.

use crate::client::{self, DEV_DIR};
use crate::common_args::ClientArgs;
use crate::failure::{Failure, Kind};
use crate::options::membership::{is_token, not_a_file};
use crate::view::Report;
use crate::{identity, installed};
use clap::Args;
use quoin_identity::{IdentityFile, read_file, write_private};
use quoin_rpc::membership::{Invitation, JoinError};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// The file with a token from `quoin token create`
    #[arg(value_name = "TOKEN_FILE")]
    token: PathBuf,
    /// The cluster's CA certificates, if the token is that of a Kubernetes service account
    #[arg(long, env = "QUOIN_JOIN_CA", value_name = "FILE")]
    join_ca: Option<PathBuf>,
}

pub(crate) async fn run(args: LoginArgs) -> Result<(), Failure> {
    if is_token(&args.token.to_string_lossy()) {
        return Err(not_a_file("`quoin login`"));
    }
    let path = args.client.identity.as_ref().map(PathBuf::from).or_else(identity::of_user);
    let path = path.ok_or_else(|| {
        Failure::bad_usage("there is no home directory").hint("name a file with --identity")
    })?;
    let invitation = Invitation::read(&args.token, args.join_ca.as_deref())?;
    let managers = match args.client.manager.as_deref() {
        None if !invitation.managers.is_empty() => invitation.managers.clone(),
        given => client::addresses(given, Path::new(DEV_DIR), &installed::dir())?,
    };
    check_writable(&path)?;
    let mut file = invitation.log_in(&managers).await?;
    file.notes.managers.clone_from(&managers);
    file.save(&path)?;
    let (credentials, _) = file.open()?;
    let principal = credentials.map(|own| own.principal().to_string()).unwrap_or_default();
    let text = format!("logged in as {principal}; the identity is in {}\n", path.display());
    let json = serde_json::json!({ "principal": principal, "file": path.display().to_string(), "managers": managers });
    Report::new(text, json).print(args.client.output)
}

/// Comes before the token is used up. The variable that names the file may well name a CA's.
fn check_writable(path: &Path) -> Result<(), Failure> {
    match read_file(path) {
        Ok(text) if IdentityFile::is_one(text.as_bytes()) => Ok(write_private(path, text.as_bytes(), true)?),
        Ok(_) => Err(Failure::failed(format!("{} exists, and is not an identity file", path.display()))
            .hint("name another file with --identity")),
        Err(error) if error.is_missing() => Ok(IdentityFile::generate()?.save(path)?),
        Err(error) => Err(error.into()),
    }
}

impl From<JoinError> for Failure {
    fn from(JoinError { message, hint, is_unanswered }: JoinError) -> Self {
        let kind = if is_unanswered { Kind::Unavailable } else { Kind::Failed };
        Self { kind, message, hint: Some(hint).filter(|hint| !hint.is_empty()) }
    }
}
