//! Lists of volumes for servers. A page is only fetched when its volumes are wanted.

use crate::Managers;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use quoin_api::v1::{ListVolumesRequest, Volume};
use tonic::Status;

/// The size of a page, unless the filter names one.
const PAGE_VOLUMES: u32 = 200;

impl Managers {
    /// The volumes that are asked for, by id. Its errors are those of [`Managers::call`].
    pub fn volumes(&self, mut filter: ListVolumesRequest) -> BoxStream<'_, Result<Volume, Status>> {
        if filter.page_size == 0 {
            filter.page_size = PAGE_VOLUMES;
        }
        let pages = stream::try_unfold(Some(filter), move |request| async move {
            let Some(request) = request else { return Ok::<_, Status>(None) };
            let page = self.call(request.clone(), crate::pages::volumes).await?;
            let next =
                (page.next > request.after).then_some(ListVolumesRequest { after: page.next, ..request });
            Ok(Some((stream::iter(page.volumes).map(Ok), next)))
        });
        pages.try_flatten().boxed()
    }
}
