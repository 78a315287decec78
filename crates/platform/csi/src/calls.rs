//! Runs the calls of a plugin, counts them, and logs those that change something or fail.

use crate::v1::CapacityRange;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use quoin_types::in_use::InUse;
use std::sync::Arc;
use tonic::{Code, Response, Result, Status};

/// The longest id, name or path in a request.
const TEXT_BYTES_MAX: usize = 4096;

/// A field that a request must have.
///
/// # Errors
/// `INVALID_ARGUMENT` if it is empty or too long.
pub(crate) fn required<'a>(value: &'a str, field: &str) -> Result<&'a str> {
    match value.len() {
        0 => Err(Status::invalid_argument(format!("`{field}` is missing"))),
        1..=TEXT_BYTES_MAX => Ok(value),
        _ => Err(Status::invalid_argument(format!("`{field}` is longer than {TEXT_BYTES_MAX} bytes"))),
    }
}

/// The required size and the limit of a range. Each is 0 if it is not given.
pub(crate) fn bounds(range: CapacityRange) -> Result<(u64, u64)> {
    let bounds = u64::try_from(range.required_bytes).ok().zip(u64::try_from(range.limit_bytes).ok());
    bounds.ok_or_else(|| Status::invalid_argument("a size cannot be negative"))
}

/// The calls of one kind that run or wait for one volume or name.
struct Queue {
    method: &'static str,
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// The calls of one plugin. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Calls {
    queues: Arc<Mutex<InUse<Queue>>>,
    answered: Family<[(&'static str, String); 2], Counter>,
}

impl Calls {
    /// Registers `quoin_csi_calls_total{method,code}`.
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let calls = Self::default();
        registry.register("quoin_csi_calls", "CSI calls that were answered", calls.answered.clone());
        calls
    }

    /// Runs a call that changes the volume or name `key`. Once it has begun, it continues even if the caller
    /// disconnects. Calls of the same method queue up, because every refusal doubles the pause before a sidecar's next
    /// attempt.
    ///
    /// # Errors
    /// Those of `work`, or `ABORTED` while another method runs for this key.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        method: &'static str,
        key: String,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<Response<T>> {
        let queue = self.queue(method, &key);
        if queue.method != method {
            return self.answer(
                method,
                Err(Status::aborted(format!("{} is still in progress for {key:.200}", queue.method))),
            );
        }
        let (turn, calls) = (queue.turn.clone().lock_owned().await, self.clone());
        let task = tokio::spawn(async move {
            let result = work.await;
            drop((turn, queue));
            let _call = tracing::info_span!("call", of = format!("{key:.200}")).entered();
            calls.answer(method, result.inspect(|_| tracing::info!(method, "done")))
        });
        task.await.map_err(|_| Status::unavailable("the plugin is stopping"))?
    }

    /// Records the result of a call that changes nothing.
    ///
    /// # Errors
    /// That of `result`, on one line, as Kubernetes shows it in events.
    pub(crate) fn answer<T>(&self, method: &'static str, result: Result<T>) -> Result<Response<T>> {
        let code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
        self.answered.get_or_create(&[("method", method.to_owned()), ("code", format!("{code:?}"))]).inc();
        result.map(Response::new).map_err(|status| {
            // The message travels in a header, whose size is limited.
            let error = format!("{:.1500}", status.message().trim_end().replace('\n', "; "));
            tracing::warn!(method, ?code, error, "failed");
            Status::new(code, error)
        })
    }

    fn queue(&self, method: &'static str, key: &str) -> Arc<Queue> {
        self.queues.lock().share(key, || Queue { method, turn: Arc::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn work_outlives_its_caller_and_a_retry_waits_for_it() {
        let (calls, (finish, finished), (result, mut done)) =
            (Calls::default(), oneshot::channel(), oneshot::channel());
        let first = calls.change("Stage", "a".into(), async {
            result.send(finished.await.unwrap()).unwrap();
            Ok(())
        });
        tokio::select! { biased; _ = first => panic!("it cannot be done"), () = async {} => {} }
        let other = |key: &str| calls.change("Unstage", key.into(), async { Ok(()) });
        assert_eq!(other("a").await.unwrap_err().code(), Code::Aborted);
        other("b").await.unwrap();
        let retry = calls.change("Stage", "a".into(), async move { Ok(done.try_recv()) });
        let (retry, ()) = tokio::join!(retry, async {
            tokio::task::yield_now().await;
            finish.send(7).unwrap();
        });
        assert_eq!(retry.unwrap().into_inner(), Ok(7));
        other("a").await.unwrap();
    }
}
