//! Wakes async tasks from other threads, such as the journal's, through the runtime's I/O driver.
//!
//! When another thread wakes a task directly, Tokio wakes a worker for it, and that worker wakes a second one in case more
//! tasks follow. An I/O event wakes only one. Wake-ups that arrive before the relay runs also share one system call.
//!
//! The program that owns the async runtime starts the relay. Without it, tasks are woken directly.

use parking_lot::Mutex;
use rustix::event::{EventfdFlags, eventfd};
use std::{io, sync::OnceLock, task::Waker};
use tokio::{
    net::unix::pipe,
    runtime::{Handle, Runtime},
};

static RELAY: OnceLock<Relay> = OnceLock::new();

struct Relay {
    /// An eventfd that is written when `waiting` gets its first waker. Unlike a pipe it needs no read, because each write is a
    /// new edge.
    event: pipe::Receiver,
    waiting: Mutex<Vec<Waker>>,
}

/// Starts the relay of this process. It ends with `runtime`.
///
/// # Errors
/// The process has no free file descriptor.
pub fn start(runtime: &Runtime) -> io::Result<()> {
    let _entered = runtime.enter();
    let event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
    let event = pipe::Receiver::from_owned_fd_unchecked(event)?;
    let relay = RELAY.get_or_init(|| Relay { event, waiting: Mutex::default() });
    runtime.spawn(relay.run());
    Ok(())
}

/// Wakes a task of the async runtime. Does not block.
pub fn wake(waker: Waker) {
    match RELAY.get().filter(|_| Handle::try_current().is_err()) {
        Some(relay) => relay.send(waker),
        None => waker.wake(),
    }
}

impl Relay {
    fn send(&self, waker: Waker) {
        let mut waiting = self.waiting.lock();
        waiting.push(waker);
        let is_first = waiting.len() == 1;
        drop(waiting);
        if is_first && rustix::io::write(&self.event, &1_u64.to_ne_bytes()).is_err() {
            self.wake_all();
        }
    }

    async fn run(&self) {
        while self.event.readable().await.is_ok() {
            // Clear the readiness first, so that a waker that arrives after the list is taken causes another pass.
            let _ = self.event.try_io(|| io::Result::<()>::Err(io::ErrorKind::WouldBlock.into()));
            self.wake_all();
        }
    }

    fn wake_all(&self) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.into_iter().for_each(Waker::wake);
    }
}
