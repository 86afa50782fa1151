//! Detects a client that has gone silent. HTTP/2 keepalive cannot: on a slow link a ping and its reply wait behind data frames
//! for longer than any reasonable timeout. Here any progress on the socket counts, and pings only make an idle client send bytes.
//!
//! TCP acknowledgements would show only that the peer's kernel or a proxy is alive.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    net::TcpStream,
    time::{Sleep, sleep},
};

/// Checks per timeout. A pause of this process counts as one check, however long it lasts.
const CHECKS: u32 = 8;

/// The silence timer of one connection.
pub(super) struct SilenceTimer {
    timeout: Duration,
    timer: Pin<Box<Sleep>>,
    checks_since_progress: u32,
    /// Bytes in the kernel's receive buffer at the last check. HTTP/2 stops reading while a reply of its own waits behind a data
    /// frame, so bytes can arrive without being read.
    unread_bytes: u64,
    write_is_blocked: bool,
}

impl SilenceTimer {
    pub(super) fn new(timeout: Duration) -> Self {
        let timer = Box::pin(sleep(timeout / CHECKS));
        Self { timeout, timer, checks_since_progress: 0, unread_bytes: 0, write_is_blocked: false }
    }

    /// Records that a read returned.
    pub(super) fn on_read(&mut self) {
        self.checks_since_progress = 0;
        self.unread_bytes = 0;
    }

    /// Records the outcome of a write. A write that succeeds after a blocked one shows that the client has received data.
    pub(super) fn on_write(&mut self, is_blocked: bool) {
        if std::mem::replace(&mut self.write_is_blocked, is_blocked) && !is_blocked {
            self.checks_since_progress = 0;
        }
    }

    /// Returns an error once the client has been silent for the timeout.
    pub(super) fn check(&mut self, stream: &TcpStream, context: &mut Context<'_>) -> io::Result<()> {
        while let Poll::Ready(()) = self.timer.as_mut().poll(context) {
            let unread_bytes = rustix::io::ioctl_fionread(stream)?;
            if std::mem::replace(&mut self.unread_bytes, unread_bytes) != unread_bytes {
                self.checks_since_progress = 0;
            }
            if self.checks_since_progress >= CHECKS {
                let reason = format!("the client was silent for {:?}", self.timeout);
                tracing::debug!(peer = ?stream.peer_addr().ok(), "closing a connection: {reason}");
                return Err(io::Error::new(io::ErrorKind::TimedOut, reason));
            }
            self.checks_since_progress += 1;
            self.timer.set(sleep(self.timeout / CHECKS));
        }
        Ok(())
    }
}
