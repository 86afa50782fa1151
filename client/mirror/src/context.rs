//! What all parts of a running mirror share, and how they report failures that they retry.

use crate::{
    Activity, Event, Loss, LossCause, Mirror, MirrorError, Options, Problem, Side, Status,
    entry::Clusters,
    error::{Interruption, OnSide as _},
    translation::Ledger,
    truncations::Truncations,
};
use cairn_client::Client;
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::sleep,
};

pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a consumer of the target may receive nothing before the mirror starts over.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(60);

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
    pub(crate) truncations: Truncations,
    pub(crate) translations: Mutex<Ledger>,
    /// Wakes the copier when there are translations to store.
    pub(crate) translated: Notify,
    /// Has one permit, so that an older translation cannot overwrite a newer one.
    pub(crate) translating: Semaphore,
}

impl Context {
    pub(crate) fn new(Mirror { source, target, options, status, report, stop }: Mirror) -> Self {
        Self {
            source,
            target,
            options,
            status,
            report,
            stop,
            skipped: Mutex::default(),
            truncations: Truncations::default(),
            translations: Mutex::default(),
            translated: Notify::new(),
            translating: Semaphore::new(1),
        }
    }

    pub(crate) fn is_skipped(&self, topic: &str) -> bool {
        self.skipped.lock().contains(topic)
    }

    pub(crate) fn report(&self, event: Event) {
        (self.report)(event);
    }

    /// Records a failure of one topic or group, and reports it if its reason is new.
    pub(crate) fn on_problem(&self, activity: Activity, name: &str, reason: String) {
        let problem = Problem { activity, name: name.to_owned(), reason, since_ms: millis(unix_time()) };
        if let Some(problem) = self.status.add_problem(problem) {
            self.report(Event::Problem(problem));
        }
    }

    /// Ends the problems of an activity, except for the topics or groups that still fail.
    pub(crate) fn resolve_problems(&self, activity: Activity, still_fails: impl Fn(&str) -> bool) {
        for name in self.status.remove_problems(activity, still_fails) {
            self.report(Event::ProblemResolved { activity, name });
        }
    }

    pub(crate) fn client(&self, side: Side) -> &Client {
        if side == Side::Source { &self.source } else { &self.target }
    }

    /// Returns whether this side's client has left its cluster in `known` for another one at the same addresses.
    pub(crate) fn has_moved(&self, side: Side, known: &Clusters) -> bool {
        let known = if side == Side::Source { &known.source } else { &known.target };
        self.client(side).admin().routed_cluster_id().is_some_and(|current| current != *known)
    }

    /// Fails if anything that the mirror has read or written so far may belong to other clusters than `known`.
    pub(crate) fn require_clusters(&self, known: &Clusters) -> Result<(), Interruption> {
        match [Side::Source, Side::Target].into_iter().find(|side| self.has_moved(*side, known)) {
            Some(side) => Err(Interruption::Retry(format!("{side}: the addresses lead to another cluster"))),
            None => Ok(()),
        }
    }

    /// Updates this side's routes, or returns why they may be outdated. A broker that is cut off from its quorum responds with old
    /// topic ids, leaders and end offsets.
    pub(crate) async fn sync_routes(&self, side: Side, topic: &str) -> Result<Option<String>, Interruption> {
        let has_quorum = Box::pin(self.client(side).admin().sync_routes(topic)).await.on(side)?;
        Ok((!has_quorum).then(|| {
            format!("{side}: the brokers have no quorum and may be out of date; run `cairn cluster status`")
        }))
    }

    /// Fails unless later requests use current routes. The mirror calls this before it decides to copy records again.
    pub(crate) async fn require_current_routes(&self, side: Side, topic: &str) -> Result<(), Interruption> {
        self.sync_routes(side, topic).await?.map_or(Ok(()), |reason| Err(Interruption::Retry(reason)))
    }

    /// Returns whether this side's requests for `topic` still go to the topic with this id.
    pub(crate) async fn routes_to(&self, side: Side, topic: &str, id: &str) -> Result<bool, Interruption> {
        Ok(self.client(side).admin().routed_topic_id(topic).await.on(side)?.as_deref() == Some(id))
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

/// Repeats `attempt` until it succeeds or fails permanently. Returns `None` if a stop is requested first.
pub(crate) async fn retry<T>(
    context: &Context,
    failures: &mut Failures,
    mut attempt: impl AsyncFnMut() -> Result<T, Interruption>,
) -> Result<Option<T>, MirrorError> {
    let attempts = async {
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(Interruption::Fatal(error)) => return Err(error),
                Err(error) => failures.on_failure(context, error.to_string()),
            }
            sleep(RETRY_DELAY).await;
        }
    };
    context.unless_stopped(Box::pin(attempts)).await.transpose()
}

/// Returns the time since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "this is the wall clock of the mirror")]
pub(crate) fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
