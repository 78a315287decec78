//! Keeps futures that rarely have news off the path of each message.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use tokio::task::coop::unconstrained;

/// Polls `future` only when it has been woken itself. `select!` polls all branches whenever one is woken, and a
/// cancellation token or a watch takes locks each time.
///
/// The future is exempt from tokio's budget, so that a busy task cannot put its news off. It must therefore not loop
/// over something that is always ready.
pub async fn seldom<F: Future>(future: F) -> F::Output {
    let mut future = pin!(unconstrained(future));
    let mut known: Option<Arc<Signal>> = None;
    poll_fn(|context| {
        known.take_if(|signal| !signal.task.will_wake(context.waker()));
        let signal = known.get_or_insert_with(|| {
            Arc::new(Signal { is_woken: AtomicBool::new(true), task: context.waker().clone() })
        });
        if !signal.is_woken.swap(false, Ordering::Acquire) {
            return Poll::Pending;
        }
        let waker = Waker::from(Arc::clone(signal));
        future.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await
}

struct Signal {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    #[test]
    fn a_future_is_polled_only_when_it_is_woken_or_has_another_task() {
        let polls = RefCell::new(Vec::<Waker>::new());
        let mut future = pin!(seldom(poll_fn(|context| {
            polls.borrow_mut().push(context.waker().clone());
            Poll::<()>::Pending
        })));
        for _ in 0..2 {
            let task = Arc::new(Signal { is_woken: AtomicBool::new(false), task: Waker::noop().clone() });
            let waker = Waker::from(task.clone());
            let mut poll_thrice = || {
                for _ in 0..3 {
                    assert!(future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
                }
                polls.take()
            };
            let first = poll_thrice();
            assert_eq!(first.len(), 1);
            first[0].wake_by_ref();
            assert!(task.is_woken.load(Ordering::Acquire));
            assert_eq!(poll_thrice().len(), 1);
        }
    }
}
