//! Holds back the cryptography of new TLS handshakes, so that the logins that have started finish first.
//!
//! A login takes several round trips. If all handshakes of a burst ran at once, each step would wait for a step of every other
//! login. Most would time out half done, and their retries would renew the load.
//!
//! * Only a few handshakes compute between two polls of the sockets, so a started login waits for only those at each step.
//! * The newest handshake goes first. Under overload, the oldest is about to time out, and work on it would be lost.
//! * A permit is never held while the broker waits for a client, so silent and slow clients delay no others.

use std::pin::pin;
use tokio::{
    sync::{Notify, Semaphore, SemaphorePermit},
    task::yield_now,
};

/// More would delay each step of a started login. Fewer would leave logins too small a share of a busy runtime.
const RUNNING_MAX: usize = 16;

/// A last-in, first-out queue of handshakes.
pub(super) struct HandshakeQueue {
    permits: Semaphore,
    released: Notify,
}

/// Wakes the newest waiting handshake on drop.
struct Running<'a> {
    permit: Option<SemaphorePermit<'a>>,
    released: &'a Notify,
}

impl HandshakeQueue {
    pub(super) const fn new() -> Self {
        Self { permits: Semaphore::const_new(RUNNING_MAX), released: Notify::const_new() }
    }

    /// Waits for a permit, and calls `compute`. Dropping the future leaves the queue.
    pub(super) async fn run<T>(&self, compute: impl FnOnce() -> T) -> T {
        let _running = self.acquire().await;
        // The runtime polls its sockets and runs the tasks that are ready before it resumes this one.
        yield_now().await;
        compute()
    }

    async fn acquire(&self) -> Running<'_> {
        loop {
            let mut released = pin!(self.released.notified());
            released.as_mut().enable();
            if let Ok(permit) = self.permits.try_acquire() {
                return Running { permit: Some(permit), released: &self.released };
            }
            released.await;
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        drop(self.permit.take());
        self.released.notify_last();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    /// Starts this many handshakes in order, and polls each once.
    fn burst(queue: &HandshakeQueue, count: usize) -> Vec<impl Future<Output = ()> + Unpin> {
        let mut handshakes: Vec<_> = (0..count).map(|_| Box::pin(queue.run(|| ()))).collect();
        assert!(handshakes.iter_mut().all(|handshake| handshake.now_or_never().is_none()));
        handshakes
    }

    fn completes(handshake: &mut (impl Future + Unpin)) -> bool {
        (0..3).any(|_| (&mut *handshake).now_or_never().is_some())
    }

    #[test]
    fn excess_handshakes_wait_and_the_newest_goes_first() {
        let queue = HandshakeQueue::new();
        let mut handshakes = burst(&queue, RUNNING_MAX + 2);
        let [running, .., older, newer] = &mut handshakes[..] else { panic!("too few handshakes") };
        assert!(!completes(older) && !completes(newer));
        assert!(completes(running));
        assert!(!completes(older));
        assert!(completes(newer));
        assert!(completes(older));
    }

    #[test]
    fn cancelled_handshakes_pass_their_permit_on() {
        let queue = HandshakeQueue::new();
        let mut handshakes = burst(&queue, RUNNING_MAX + 2);
        drop(handshakes.remove(0));
        drop(handshakes.pop());
        assert!(completes(handshakes.last_mut().expect("a waiting handshake")));
    }
}
