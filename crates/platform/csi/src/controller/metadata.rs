//! The service `SnapshotMetadata`: which ranges of a snapshot have data, and which have changed since an earlier one.
//! The storage nodes answer that, so no gateway is involved.

use crate::v1::*;
use crate::{Calls, SnapshotHandle};
use quoin_api::v1::LocateRequest;
use quoin_reader_shell::{Answer, Error, Found, Request as Question, Snapshot, ranges};
use quoin_rpc::Managers;
use quoin_types::block::BlockState;
use quoin_types::{BLOCK_BYTES, SnapshotId};
use std::pin::Pin;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Result, Status};

/// How long to wait while no copy answers. The caller can continue where the stream has ended.
const PATIENCE: Duration = Duration::from_secs(20);
/// The most ranges in one message.
const RANGES_MAX: usize = 4096;

type Replies<T> = Pin<Box<dyn Stream<Item = Result<T>> + Send>>;

pub(super) struct Service {
    pub(super) managers: Managers,
    pub(super) calls: Calls,
}

#[tonic::async_trait]
impl snapshot_metadata_server::SnapshotMetadata for Service {
    type GetMetadataAllocatedStream = Replies<GetMetadataAllocatedResponse>;
    type GetMetadataDeltaStream = Replies<GetMetadataDeltaResponse>;

    async fn get_metadata_allocated(
        &self,
        request: Request<GetMetadataAllocatedRequest>,
    ) -> Result<Response<Self::GetMetadataAllocatedStream>> {
        let GetMetadataAllocatedRequest { snapshot_id, starting_offset, max_results } = request.into_inner();
        let replies = async {
            let target = SnapshotHandle::of_request(&snapshot_id, "snapshot_id")?;
            let walk = Walk::new(&self.managers, target, None, starting_offset, max_results).await?;
            Ok(walk.start(|volume_capacity_bytes, block_metadata| GetMetadataAllocatedResponse {
                block_metadata_type: BlockMetadataType::VariableLength.into(),
                volume_capacity_bytes,
                block_metadata,
            }))
        };
        self.calls.answer("GetMetadataAllocated", replies.await)
    }

    async fn get_metadata_delta(
        &self,
        request: Request<GetMetadataDeltaRequest>,
    ) -> Result<Response<Self::GetMetadataDeltaStream>> {
        let GetMetadataDeltaRequest { base_snapshot_id, target_snapshot_id, starting_offset, max_results } =
            request.into_inner();
        let replies = async {
            crate::required(&target_snapshot_id, "target_snapshot_id")?;
            let base = SnapshotHandle::of_request(&base_snapshot_id, "base_snapshot_id")?;
            let target = SnapshotHandle::of_request(&target_snapshot_id, "target_snapshot_id")?;
            let walk = Walk::new(&self.managers, target, Some(base), starting_offset, max_results).await?;
            Ok(walk.start(|volume_capacity_bytes, block_metadata| GetMetadataDeltaResponse {
                block_metadata_type: BlockMetadataType::VariableLength.into(),
                volume_capacity_bytes,
                block_metadata,
            }))
        };
        self.calls.answer("GetMetadataDelta", replies.await)
    }
}

/// A walk through a snapshot's map, from an offset to its end.
struct Walk {
    managers: Managers,
    found: Found,
    since: Option<SnapshotId>,
    offset: u64,
    ranges_max: usize,
}

impl Walk {
    async fn new(
        managers: &Managers,
        target: SnapshotHandle,
        base: Option<SnapshotHandle>,
        starting_offset: i64,
        max_results: i32,
    ) -> Result<Self> {
        let asked = usize::try_from(max_results)
            .map_err(|_| Status::invalid_argument("`max_results` is negative"))?;
        let size_bytes = target.get(managers).await?.size_bytes;
        if let Some(base) = base {
            base.get(managers).await?;
            if base.volume != target.volume || base.snapshot > target.snapshot {
                return Err(Status::invalid_argument(
                    "the base must be an earlier snapshot of the same volume",
                ));
            }
        }
        let offset =
            u64::try_from(starting_offset).ok().filter(|offset| *offset <= size_bytes).ok_or_else(|| {
                Status::out_of_range(format!(
                    "`starting_offset` is not within the snapshot's {size_bytes} bytes"
                ))
            })?;
        let request = LocateRequest::by_ids(target.volume.cluster, target.volume.volume, target.snapshot);
        Ok(Self {
            managers: managers.clone(),
            found: Found::ask(managers, request).await?,
            since: base.map(|base| base.snapshot),
            // A snapshot does not differ from itself.
            offset: if base == Some(target) { size_bytes } else { offset - offset % BLOCK_BYTES },
            ranges_max: if asked == 0 { RANGES_MAX } else { asked.min(RANGES_MAX) },
        })
    }

    /// Walks on a thread of its own, to which the reader belongs, for as long as the caller listens.
    fn start<T: 'static>(self, reply: fn(i64, Vec<BlockMetadata>) -> T) -> Replies<T> {
        let ((sender, receiver), size_bytes) =
            (mpsc::channel(1), self.found.location.size_bytes().cast_signed());
        tokio::task::spawn_blocking(move || {
            Handle::current().block_on(async {
                tokio::select! {
                    () = sender.closed() => {}
                    walked = self.run(&sender) => if let Err(status) = walked {
                        // Nobody may be listening any more.
                        let _ = sender.send(Err(status)).await;
                    },
                }
            });
        });
        Box::pin(
            ReceiverStream::new(receiver).map(move |ranges| ranges.map(|ranges| reply(size_bytes, ranges))),
        )
    }

    /// Sends at least one message, so that the caller learns the size. A delta includes what was trimmed or zeroed,
    /// because the base has data there.
    async fn run(self, sender: &mpsc::Sender<Result<Vec<BlockMetadata>>>) -> Result<()> {
        let Self { managers, found, since, mut offset, ranges_max } = self;
        let is_wanted = |state| match since {
            Some(_) => state != BlockState::Unchanged,
            None => !matches!(state, BlockState::Hole | BlockState::Zero),
        };
        let send = async |ranges| {
            sender.send(Ok(ranges)).await.map_err(|_| Status::cancelled("the caller has left"))
        };
        let (mut snapshot, mut has_sent) = (Snapshot::open(managers, found, PATIENCE), false);
        while offset < snapshot.size_bytes() {
            snapshot.submit(Question::Status { offset, length: snapshot.size_bytes() - offset, since });
            let (_, Answer::Status(runs)) = snapshot.next().await.map_err(|error| status(&error))? else {
                unreachable!("nothing was read");
            };
            let (wanted, end) = ranges(offset, &runs, is_wanted);
            for some in wanted.chunks(ranges_max) {
                let blocks = some.iter().map(|range| BlockMetadata {
                    byte_offset: range.start.cast_signed(),
                    size_bytes: (range.end - range.start).cast_signed(),
                });
                send(blocks.collect()).await?;
                has_sent = true;
            }
            offset = end;
        }
        if has_sent { Ok(()) } else { send(Vec::new()).await }
    }
}

fn status(error: &Error) -> Status {
    match error {
        Error::Deleted | Error::NoBase => Status::not_found(error.to_string()),
        Error::Damaged(_) => Status::data_loss(error.to_string()),
        Error::Stalled(_) => Status::unavailable(error.to_string()),
    }
}
