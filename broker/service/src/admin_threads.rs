//! The threads for requests whose work grows with the cluster, such as listings, reports and console pages. Such requests delay
//! each other, but no produce request, fetch or heartbeat.
//!
//! The program that owns the async runtime starts them. Without them, a request runs on its caller's thread.
//!
//! The blocking threads would not do, because a hung disk can occupy them all.

use futures_util::future::BoxFuture;
use std::{
    future::{pending, poll_fn},
    io,
    sync::OnceLock,
};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinSet,
};
use tracing::Instrument as _;

static THREADS: OnceLock<Handle> = OnceLock::new();

/// Starts the threads of this process. Stop them before the async runtime, whose timers their requests use.
///
/// # Errors
/// A thread cannot be started.
pub fn start(async_threads: usize) -> io::Result<Runtime> {
    // At least two, so that one long request does not block all others.
    let threads = (async_threads / 2).clamp(2, 8);
    let runtime = Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("cairn-admin")
        // A handover would move this runtime's worker to one of the caller's blocking threads, permanently.
        .on_thread_start(cairn_coordinator::blocking::allow_long_work)
        // A cancelled request is dropped in this runtime, and a connection that returns to its pool may start a timer.
        .enable_time()
        .build()?;
    THREADS.get_or_init(|| runtime.handle().clone());
    Ok(runtime)
}

/// Runs a request on the admin threads. Dropping the future cancels the request.
pub async fn run<T: Send + 'static>(mut request: BoxFuture<'static, T>) -> T {
    let Some(threads) = THREADS.get() else { return request.await };
    let caller = Handle::current();
    let request = poll_fn(move |context| {
        // Tasks and connections that the request starts may be shared with others, so they belong to the caller's runtime.
        let _entered = caller.enter();
        request.as_mut().poll(context)
    });
    let mut task = JoinSet::new();
    task.spawn_on(request.in_current_span(), threads);
    match task.join_next().await {
        Some(Ok(output)) => output,
        Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The threads have stopped, and the process is about to exit.
        _ => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{sync::mpsc, thread, time::Duration};

    #[tokio::test]
    async fn long_request_leaves_the_callers_thread_free() {
        let threads = start(1).unwrap();
        let (release, released) = mpsc::channel();
        let request = run(Box::pin(async move {
            released.recv_timeout(Duration::from_secs(30)).unwrap();
            let mut tasks = JoinSet::new();
            tasks.spawn(async { thread::current().id() });
            tasks.join_next().await.unwrap().unwrap()
        }));
        let (task_thread, ()) = tokio::join!(request, async { release.send(()).unwrap() });
        let mut timers = JoinSet::new();
        timers.spawn_on(async { tokio::time::sleep(Duration::from_millis(1)).await }, threads.handle());
        let timer = timers.join_next().await.unwrap();
        threads.shutdown_background();
        timer.expect("the admin threads have timers");
        assert_eq!(task_thread, thread::current().id());
    }
}
