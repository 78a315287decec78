//! `quoin backup init`.

use super::RepositoryArgs;
use crate::failure::Failure;
use crate::secrets::refuse_exposed;
use crate::view::Report;

pub(super) async fn run(args: &RepositoryArgs) -> Result<Report, Failure> {
    let (name, settings) = args.settings()?;
    refuse_exposed(&settings.secret_files())?;
    let (repository, is_new) = settings.init(args.patience()).await?;
    let (url, id) = (settings.url, quoin_types::hex::encode(&repository.id()));
    let text = match is_new {
        true => format!("created repository {name} at {url}\n"),
        false => format!("repository {name} at {url} exists, and its key and permissions work\n"),
    };
    Ok(Report::new(text, serde_json::json!({ "repository": name, "url": url, "id": id, "created": is_new })))
}
