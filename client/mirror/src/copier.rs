//! The main loop: one transaction after the other, and a new start from the committed state after any interruption.
//!
//! A process takes over the transactional id once and then keeps its producer. If it took the id again after a failure,
//! it would fence the instance that has replaced it.

use crate::{
    Event, MirrorError,
    context::{Context, Failures},
    error::Interruption,
    groups,
    pacing::{RateLimiter, SizeLimit},
    reader::{Reader, rewind_if_truncated},
    source::{self, SourceTopic},
    state::{Changes, State},
    status::Ends,
    store::{Names, Store},
    target::{self, Routes},
    transfer::{Pipeline, Transfer},
};
use cairn_client::TransactionalProducer;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The time between two writes of the offset maps. After a crash, groups repeat the records of at most this time.
const MAP_INTERVAL: Duration = Duration::from_secs(60);
/// How long a mirror that ends with an error waits for the abort of its transaction.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Copies until a stop is requested, the end is reached, or the copy fails.
pub(crate) async fn run(
    context: &Context,
    topics: watch::Receiver<Vec<SourceTopic>>,
) -> Result<(), MirrorError> {
    let (mut failures, mut topics) = (Failures::of("copying"), topics);
    loop {
        let Some(names) = retry(context, &mut failures, async || Names::resolve(context).await).await? else {
            break;
        };
        let Some(producer) = retry(context, &mut failures, async || names.fence(context).await).await? else {
            break;
        };
        let Some(state) = retry(context, &mut failures, async || names.load(context).await).await? else {
            break;
        };
        let now = Instant::now();
        let mut copier = Copier {
            context,
            producer,
            store: Store::new(&names, state),
            failures: &mut failures,
            topics: &mut topics,
            announced: BTreeMap::new(),
            limiter: RateLimiter::new(context.options.bytes_per_second_max, now),
            committed_at: now,
            maps_stored_at: now,
        };
        let ending = Box::pin(copier.run(&names)).await;
        // The target aborts the transaction at its timeout if this fails.
        drop(timeout(ABORT_TIMEOUT, copier.producer.close()).await);
        if ending? == Ending::Finished {
            break;
        }
    }
    Ok(())
}

/// Repeats `attempt` until it succeeds or fails permanently. Returns `None` if a stop is requested first.
async fn retry<T>(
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

#[derive(Debug, PartialEq, Eq)]
enum Ending {
    Finished,
    /// The target has forgotten the transactional id, as it does after seven days without a transaction.
    IdExpired,
}

struct Copier<'a> {
    context: &'a Context,
    producer: TransactionalProducer,
    store: Store<'a>,
    failures: &'a mut Failures,
    topics: &'a mut watch::Receiver<Vec<SourceTopic>>,
    /// The topics and partition counts that events have reported as being copied.
    announced: BTreeMap<Arc<str>, u32>,
    limiter: RateLimiter,
    committed_at: Instant,
    maps_stored_at: Instant,
}

/// What a copy starts with.
struct Start {
    topics: Vec<SourceTopic>,
    pipeline: Pipeline,
    /// The offsets at which the mirror ends, if it does.
    goal: Option<Ends>,
}

impl Copier<'_> {
    async fn run(&mut self, names: &Names) -> Result<Ending, MirrorError> {
        let context = self.context;
        loop {
            let interruption = match Box::pin(self.copy()).await {
                Ok(()) => return Ok(Ending::Finished),
                Err(Interruption::Reconfigure) => continue,
                Err(interruption) => interruption,
            };
            if let Interruption::Retry(reason) = &interruption {
                self.failures.on_failure(context, reason.clone());
            }
            let admin = context.target.admin();
            let described = context.unless_stopped(admin.describe_transaction(&names.state_topic)).await;
            match (described, interruption) {
                (Some(Ok(None)), _) => return Ok(Ending::IdExpired),
                (_, Interruption::Fatal(error)) => return Err(error),
                (None, _) => return Ok(Ending::Finished),
                _ => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Copies from the committed state until the mirror is finished or interrupted.
    async fn copy(&mut self) -> Result<(), Interruption> {
        let context = self.context;
        let Some(start) = context.unless_stopped(Box::pin(self.start())).await else { return Ok(()) };
        let Start { topics, mut pipeline, goal } = start?;
        let mut size_limit = SizeLimit::new(context.options.buffer_bytes);
        let is_reached =
            |state: &State, goal: &Ends| goal.iter().all(|(key, end)| state.position(key) >= *end);
        while !goal.as_ref().is_some_and(|goal| is_reached(&self.store.state, goal)) {
            let ready_at = self.limiter.ready_at();
            let next = async {
                if ready_at > Instant::now() {
                    sleep_until(ready_at).await;
                }
                if pipeline.next.is_none() {
                    pipeline.next = Some(pipeline.reader.next().await);
                }
            };
            tokio::select! {
                biased;
                () = context.stopped() => break,
                Ok(()) = self.topics.changed() => if *self.topics.borrow_and_update() != topics {
                    return Err(Interruption::Reconfigure);
                },
                () = next => Box::pin(self.transfer(&mut pipeline, &mut size_limit)).await?,
                () = sleep_until(ready_at.max(self.committed_at) + context.options.refresh_interval) => {
                    self.commit(Changes::default()).await?;
                }
            }
        }
        let mut changes = Changes::default();
        changes.store_maps(&self.store.state);
        self.commit(changes).await?;
        match goal {
            Some(_) => groups::sync(context, &mut groups::Written::new()).await,
            None => Ok(()),
        }
    }

    /// Brings the target's topics and the state up to date with the source, and starts reading.
    async fn start(&mut self) -> Result<Start, Interruption> {
        let context = self.context;
        self.store.resolve(context, &mut self.producer).await?;
        let topics = source::topics(context).await?;
        self.topics.mark_unchanged();
        let (routes, changes) = target::reconcile(context, &self.store.state, &topics).await?;
        self.commit(changes).await?;
        self.announce(&routes);
        let mut goal = None;
        if context.options.exit_at_end {
            let ends =
                source::ends(context, topics.iter().filter(|topic| routes.contains_key(&topic.name))).await?;
            self.check_for_truncation(&ends).await?;
            goal = Some(ends);
        }
        let reader = Reader::start(context, &self.store.state, &routes).await?;
        let pipeline = Pipeline { reader, routes, next: None, replaced_keys: Default::default() };
        Ok(Start { topics, pipeline, goal })
    }

    /// Checks the partitions that seem to have nothing to copy. The mirror could end before the reader reports them.
    async fn check_for_truncation(&mut self, ends: &Ends) -> Result<(), Interruption> {
        let (state, mut changes) = (&self.store.state, Changes::default());
        for (key, _) in ends.iter().filter(|(key, end)| state.position(key) >= (*end).max(1)) {
            let loss = rewind_if_truncated(self.context, key, changes.checkpoint(state, key)).await?;
            changes.losses.extend(loss);
        }
        if changes.losses.is_empty() { Ok(()) } else { self.commit(changes).await }
    }

    fn announce(&mut self, routes: &Routes) {
        for topic in self.announced.keys().filter(|topic| !routes.contains_key(*topic)) {
            if !self.context.is_skipped(topic) {
                self.context.report(Event::TopicDeleted { topic: topic.to_string() });
            }
        }
        for (topic, route) in routes {
            if self.announced.get(topic) != Some(&route.partitions) {
                let (topic, target_topic) = (topic.to_string(), route.target_topic.to_string());
                self.context.report(Event::Copying { topic, target_topic, partitions: route.partitions });
            }
        }
        self.announced = routes.iter().map(|(topic, route)| (Arc::clone(topic), route.partitions)).collect();
    }

    /// Copies records in one transaction.
    async fn transfer(
        &mut self,
        pipeline: &mut Pipeline,
        size_limit: &mut SizeLimit,
    ) -> Result<(), Interruption> {
        let started = Instant::now();
        let mut transaction = self.producer.begin();
        let mut transfer = Transfer::new(self.context, &self.store.state, &mut transaction);
        transfer.fill(pipeline, &mut self.limiter, size_limit.bytes()).await?;
        let (weight, needs_new_reader) = (transfer.weight, transfer.needs_new_reader);
        let mut changes = transfer.finish(&pipeline.routes).await?;
        store_maps_if_due(&mut self.maps_stored_at, &self.store.state, &mut changes);
        let bytes = self.store.commit(self.context, transaction, changes).await?;
        self.on_commit(bytes);
        size_limit.on_commit(weight, started.elapsed());
        if needs_new_reader { Err(Interruption::Reconfigure) } else { Ok(()) }
    }

    /// Commits changes in a transaction without records.
    async fn commit(&mut self, mut changes: Changes) -> Result<(), Interruption> {
        store_maps_if_due(&mut self.maps_stored_at, &self.store.state, &mut changes);
        let bytes = self.store.commit(self.context, self.producer.begin(), changes).await?;
        self.on_commit(bytes);
        Ok(())
    }

    fn on_commit(&mut self, entry_bytes: usize) {
        self.committed_at = Instant::now();
        self.limiter.charge(entry_bytes, self.committed_at);
        self.failures.on_success(self.context);
    }
}

fn store_maps_if_due(stored_at: &mut Instant, state: &State, changes: &mut Changes) {
    if stored_at.elapsed() >= MAP_INTERVAL {
        *stored_at = Instant::now();
        changes.store_maps(state);
    }
}
