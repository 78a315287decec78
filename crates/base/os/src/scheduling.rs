//! Tells the scheduler which threads clients wait for.
//!
//! This needs no privileges, and gives no thread a larger share of the processors. It only changes who runs first. A
//! thread keeps its nice value, and a policy that the operator has chosen.

use std::io;
use std::time::Duration;

/// The slice of a prompt thread: about one batch of requests.
const SHORT_SLICE: Duration = Duration::from_micros(200);

/// How soon a thread should run when it wakes up on a busy processor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// Before threads with longer slices. Linux before 6.12 ignores this.
    Prompt,
    /// When the running thread sleeps or has used up its slice.
    Background,
}

impl Urgency {
    /// Applies to the calling thread, and to those that it starts. An error is ignored, as it only costs latency.
    pub fn apply(self) {
        let Ok(now) = attributes() else { return };
        if now.sched_policy != libc::SCHED_OTHER as u32 {
            return;
        }
        // A slice of zero is the default one.
        let (policy, slice) = match self {
            Urgency::Prompt => (libc::SCHED_OTHER, SHORT_SLICE),
            Urgency::Background => (libc::SCHED_BATCH, Duration::ZERO),
        };
        let _ = set(&libc::sched_attr {
            sched_policy: policy as u32,
            sched_runtime: slice.as_nanos() as u64,
            ..now
        });
    }
}

fn attributes() -> io::Result<libc::sched_attr> {
    // SAFETY: the structure consists of integers, for which zero is valid.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes no more than the given size to the structure, which outlives the call.
    checked(unsafe {
        libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size_of::<libc::sched_attr>(), 0)
    })?;
    Ok(attributes)
}

fn set(attributes: &libc::sched_attr) -> io::Result<()> {
    let attributes = libc::sched_attr { size: size_of::<libc::sched_attr>() as u32, ..*attributes };
    // SAFETY: the kernel reads no more of the structure than its first field says.
    checked(unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) })
}

fn checked(result: libc::c_long) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The policy, nice value and slice of a new thread with this policy and the lowest priority, after these steps.
    fn after(policy: i32, steps: &'static [Urgency]) -> (i32, i32, Duration) {
        let thread = std::thread::spawn(move || {
            set(&libc::sched_attr {
                sched_policy: policy as u32,
                sched_nice: 19,
                sched_runtime: 0,
                ..attributes().unwrap()
            })
            .unwrap();
            steps.iter().for_each(|urgency| urgency.apply());
            attributes().unwrap()
        });
        let now = thread.join().unwrap();
        (now.sched_policy as i32, now.sched_nice, Duration::from_nanos(now.sched_runtime))
    }

    #[test]
    fn a_prompt_thread_gets_a_short_slice_and_a_background_one_the_default() {
        let (.., default) = after(libc::SCHED_OTHER, &[]);
        // Older kernels report no slice.
        let short = if default.is_zero() { default } else { SHORT_SLICE };
        assert_eq!(after(libc::SCHED_OTHER, &[Urgency::Prompt]), (libc::SCHED_OTHER, 19, short));
        let both = &[Urgency::Prompt, Urgency::Background];
        assert_eq!(after(libc::SCHED_OTHER, both), (libc::SCHED_BATCH, 19, default));
    }

    #[test]
    fn an_operators_policy_is_kept() {
        assert_eq!(after(libc::SCHED_BATCH, &[Urgency::Prompt]).0, libc::SCHED_BATCH);
    }
}
