//! A clock for tests with short timeouts. It advances only while the client and all fake brokers get to run, so a thread
//! that stalls on a busy machine uses up none of a timeout.

use super::{BlockOnNested as _, FakeBroker};
use futures_util::future::join_all;
use std::{
    sync::{Arc, mpsc},
    time::Duration,
};
use tokio::{task::JoinSet, time};

const STEP: Duration = Duration::from_millis(2);

impl FakeBroker {
    /// Pauses the clock of the caller's single-threaded runtime, and advances it by one step each time that all running
    /// brokers of this cluster have run for that long. Keep the returned tasks until the test ends.
    pub(crate) fn drive_clock(&self) -> JoinSet<()> {
        time::pause();
        let mut tasks = JoinSet::new();
        // Unless a blocking task is running, Tokio skips to the next timer whenever the client waits for a socket.
        let (running, stopped) = mpsc::channel::<()>();
        tasks.spawn_blocking(move || stopped.recv().unwrap_or_default());
        let state = Arc::clone(&self.state);
        tasks.spawn(async move {
            let _running = running;
            loop {
                let runtimes = state.lock().runtimes.clone();
                join_all(runtimes.values().map(|runtime| runtime.spawn(async { time::sleep(STEP).await })))
                    .await;
                time::advance(STEP).await;
            }
        });
        tasks
    }

    /// Blocks the calling thread until this broker has run for `duration`.
    pub(crate) fn block_for(&self, duration: Duration) {
        self.runtime.as_ref().unwrap().block_on_nested(async move { time::sleep(duration).await });
    }
}
