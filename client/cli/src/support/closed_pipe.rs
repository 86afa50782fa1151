//! Detects that the reader of standard output has closed it, even while there is nothing to write. This makes `cairn
//! consume TOPIC | head -1` exit together with `head` instead of at the next record.

use crate::support::failure::Failure;
use rustix::event::{PollFd, PollFlags, poll};
use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    thread,
};
use tokio::sync::oneshot;

/// Resolves once standard output is a pipe or socket without a reader. Never resolves for other kinds of file.
pub(crate) async fn stdout_closed() {
    match io::stdout().as_fd().try_clone_to_owned() {
        Ok(duplicate) => wait_for_hangup(duplicate).await,
        Err(_) => std::future::pending().await,
    }
}

/// Resolves when the other end is closed. A dedicated thread waits for that, possibly until the process exits:
/// registering the descriptor with the runtime would make it non-blocking for every process that shares it.
async fn wait_for_hangup(descriptor: OwnedFd) {
    let (sender, closed) = oneshot::channel();
    thread::spawn(move || {
        loop {
            // No events are requested: `poll` always reports errors and hang-ups.
            let mut watched = [PollFd::new(&descriptor, PollFlags::empty())];
            match poll(&mut watched, None) {
                Ok(0) | Err(rustix::io::Errno::INTR) => {}
                Ok(_) => break,
                // The descriptor cannot be polled. The next write detects a closed pipe.
                Err(_) => return std::mem::forget(sender),
            }
        }
        // The command may have finished already.
        let _ = sender.send(());
    });
    let _ = closed.await;
}

/// The failure for a closed pipe. It sets the exit code and prints nothing.
pub(crate) fn failure() -> Failure {
    Failure::output(&io::ErrorKind::BrokenPipe.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn closed_pipe_is_detected_only_after_the_reader_closes() {
        let (reader, writer) = io::pipe().unwrap();
        let mut closed = std::pin::pin!(wait_for_hangup(writer.into()));
        assert!(tokio::time::timeout(Duration::from_millis(50), &mut closed).await.is_err());
        drop(reader);
        tokio::time::timeout(Duration::from_secs(10), closed).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn regular_file_is_never_reported_as_closed() {
        let file = tempfile::tempfile().unwrap();
        assert!(tokio::time::timeout(Duration::from_millis(20), wait_for_hangup(file.into())).await.is_err());
    }
}
