//! Runs the asynchronous part of a command.

use crate::failure::Failure;

pub(crate) fn block_on<T>(command: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::io("start a runtime", &error))?;
    let result = quoin_service::runtime::block_on(&runtime, command);
    // Do not wait for its threads: one may still be reading from the terminal.
    runtime.shutdown_background();
    result
}
