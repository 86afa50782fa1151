//! What all parts of a running mirror share, and how they report failures that they retry.

use crate::{Event, Loss, LossCause, Mirror, MirrorError, Options, Status};
use cairn_client::Client;
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::sync::watch;

/// The clients, options and outputs of one mirror.
pub(crate) struct Context {
    pub(crate) source: Client,
    pub(crate) target: Client,
    pub(crate) options: Options,
    pub(crate) status: Status,
    report: Box<dyn Fn(Event) + Send + Sync>,
    stop: watch::Receiver<bool>,
    /// Selected topics that are not copied, because they are copies of the target's topics.
    pub(crate) skipped: Mutex<BTreeSet<Arc<str>>>,
}

impl Context {
    pub(crate) fn new(Mirror { source, target, options, status, report, stop }: Mirror) -> Self {
        Self { source, target, options, status, report, stop, skipped: Mutex::default() }
    }

    pub(crate) fn is_skipped(&self, topic: &str) -> bool {
        self.skipped.lock().contains(topic)
    }

    pub(crate) fn report(&self, event: Event) {
        (self.report)(event);
    }

    /// Fails if the options forbid the mirror to continue after this loss. Records that were deleted before the mirror
    /// first read their partition are exempt, or it could not start on any topic with expired records.
    pub(crate) fn accept(&self, loss: Loss) -> Result<Loss, MirrorError> {
        let is_exempt = (loss.cause, loss.from) == (LossCause::Deleted, 0);
        if self.options.stop_on_loss && !is_exempt { Err(MirrorError::Loss(loss)) } else { Ok(loss) }
    }

    /// Resolves once the mirror has been told to stop.
    pub(crate) async fn stopped(&self) {
        if self.stop.clone().wait_for(|stop| *stop).await.is_err() {
            std::future::pending().await
        }
    }

    /// Runs `work`, or returns `None` if a stop is requested first.
    pub(crate) async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.stopped() => None,
            done = work => Some(done),
        }
    }
}

/// Reports the failures of one repeated activity: each new reason once, and the first success after them.
pub(crate) struct Failures {
    activity: &'static str,
    last_reason: Option<String>,
}

impl Failures {
    pub(crate) fn of(activity: &'static str) -> Self {
        Self { activity, last_reason: None }
    }

    pub(crate) fn on_failure(&mut self, context: &Context, reason: String) {
        context.status.count(|totals| totals.retries += 1);
        if self.last_reason.as_ref() != Some(&reason) {
            context.report(Event::Retrying { activity: self.activity, reason: reason.clone() });
            self.last_reason = Some(reason);
        }
    }

    pub(crate) fn on_success(&mut self, context: &Context) {
        if self.last_reason.take().is_some() {
            context.report(Event::Resumed { activity: self.activity });
        }
    }
}

/// Returns the time since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "this is the wall clock of the mirror")]
pub(crate) fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
