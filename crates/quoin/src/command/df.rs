//! `quoin df`.

use super::answer;
use crate::client::{Client, Cluster};
use crate::common_args::ClientArgs;
use crate::failure::Failure;
use crate::view::{Report, space};
use clap::Args;
use quoin_api::v1::{GetStatusRequest, ListVolumesRequest};

#[derive(Debug, Args)]
pub(crate) struct DfArgs {
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) fn run(args: &DfArgs) -> Result<(), Failure> {
    answer(&args.client, report)
}

async fn report(client: &Client) -> Result<Report, Failure> {
    let status = client.ask(Cluster::get_status, GetStatusRequest { brief: true }).await?;
    let request = ListVolumesRequest { without_segments: true, with_bin: true, ..Default::default() };
    Ok(space::report(&status, &client.volumes(request, |_| true).await?, client.paint))
}
