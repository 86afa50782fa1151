//! The thread that sends heartbeats, so that neither client requests nor metadata commands delay them. A watchdog reports when
//! the runtime that serves clients hangs, because such a broker must not keep its leaderships.

use std::{sync::Arc, time::Duration};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::Notify,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// The caller's runtime hangs if it misses this many ticks in a row. A pause of the whole process counts as one.
const MISSED_TICKS_MAX: u32 = 5;

/// Watches the runtime that called [`run`].
pub(super) struct Watchdog {
    ticks: Arc<Notify>,
    interval: Duration,
}

impl Watchdog {
    /// Resolves once that runtime hangs.
    pub(super) async fn stalled(&self) {
        let mut missed = 0;
        while missed < MISSED_TICKS_MAX {
            missed = timeout(self.interval, self.ticks.notified()).await.map_or(missed + 1, |()| 0);
        }
    }

    /// Resolves once that runtime runs again.
    pub(super) async fn resumed(&self) {
        self.ticks.notified().await;
    }
}

/// A runtime that async code may drop.
struct OwnedRuntime(Option<Runtime>);

impl Drop for OwnedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs a task on a new thread until it ends, `stop` is cancelled or this future is dropped. Ticks the watchdog at `interval`.
pub(super) async fn run<F>(task: impl FnOnce(Watchdog) -> F, interval: Duration, stop: CancellationToken)
where
    F: Future<Output = ()> + Send + 'static,
{
    let built = Builder::new_multi_thread().worker_threads(1).thread_name("heartbeats").enable_all().build();
    if let Err(error) = &built {
        tracing::warn!("cannot start a thread for heartbeats, so client requests can delay them: {error}");
    }
    let runtime = OwnedRuntime(built.ok());
    let handle = runtime.0.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone());
    let ticks = Arc::new(Notify::new());
    let mut tasks = JoinSet::new();
    tasks.spawn_on(task(Watchdog { ticks: Arc::clone(&ticks), interval }), &handle);
    loop {
        tokio::select! {
            () = sleep(interval) => ticks.notify_one(),
            () = stop.cancelled() => return tasks.shutdown().await,
            _ = tasks.join_next() => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn task_runs_and_notices_the_stall_while_the_callers_thread_is_blocked() {
        let (stalls, stalled) = std::sync::mpsc::channel();
        let task = |watchdog: Watchdog| async move {
            watchdog.stalled().await;
            stalls.send(()).expect("the test waits");
            watchdog.resumed().await;
        };
        let block = async { stalled.recv_timeout(Duration::from_secs(30)).expect("the task runs") };
        tokio::join!(biased; run(task, Duration::from_millis(10), CancellationToken::new()), block);
    }
}
