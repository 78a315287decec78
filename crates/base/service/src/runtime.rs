//! The allocator and the scheduler's loop, which every request uses. Both are compiled in the crate that names them, so
//! they cannot be left to the program's own crate, which is not optimized.

use std::pin::{Pin, pin};
use tokio::runtime::Runtime;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Like [`Runtime::block_on`].
pub fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    let mut output = None;
    drive(runtime, pin!(async { output = Some(future.await) }));
    output.expect("the future has ended")
}

#[inline(never)]
fn drive(runtime: &Runtime, future: Pin<&mut dyn Future<Output = ()>>) {
    runtime.block_on(future);
}
