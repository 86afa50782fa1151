//! Buffers printed records while more are ready.

use crate::support::{failure::Failure, output::print_bytes};
use std::{future::poll_fn, pin::pin, task::Poll};

/// The buffer is flushed at this size, or earlier if no record is ready.
pub(super) const BUFFER_BYTES: usize = 64 * 1024;

/// Flushes the buffer. Clears it even if the write fails, so that nothing is printed twice.
pub(super) fn flush(buffer: &mut Vec<u8>) -> Result<(), Failure> {
    if buffer.is_empty() {
        return Ok(());
    }
    let written = print_bytes(buffer);
    buffer.clear();
    written
}

/// Polls a cancel-safe future once and returns its output if it is ready.
pub(super) async fn ready_now<Work: Future>(work: Work) -> Option<Work::Output> {
    let mut work = pin!(work);
    poll_fn(|context| match work.as_mut().poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ready_now_does_not_wait_for_a_pending_future() {
        assert_eq!(ready_now(std::future::pending::<()>()).await, None);
        assert_eq!(ready_now(async { 7 }).await, Some(7));
    }
}
