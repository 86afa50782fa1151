//! The main loop: one transaction after the other, and a new start from the committed state after any interruption.
//!
//! A process takes over the transactional id once and then keeps its producer. If it took the id again after a failure,
//! it would fence the instance that has replaced it. The exceptions are an expired id and a replaced cluster.

use crate::{
    Activity::{CheckTopic, CopyTopic},
    Event, MirrorError,
    Side::{Source, Target},
    context::{Context, Failures, RETRY_DELAY, millis, retry},
    entry::TopicState,
    error::Interruption,
    goal::Goal,
    groups,
    pacing::{RateLimiter, SizeLimit},
    reader::Reader,
    schemas::SchemaCheck,
    source::{Listing, SourceTopic, TopicFailures},
    state::{Changes, State},
    store::{Names, Store},
    suspension::Suspensions,
    target::{self, Routes},
    transfer::{Pipeline, Topics, Transfer},
    translation::Ledger,
};
use cairn_client::TransactionalProducer;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};

/// The time between two writes of the offset maps. After a crash, groups repeat the records of at most this time.
const MAP_INTERVAL: Duration = Duration::from_secs(60);
/// How long a mirror that ends with an error waits for the abort of its transaction.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);
/// A retried topic counts as working once the copy has run for this long without an interruption.
const STEADY_TIME: Duration = Duration::from_secs(2);
/// A partition's caught-up time is stored this many times per `delete.retention.ms`.
const CAUGHT_UP_WRITES: u64 = 16;

/// Copies until a stop is requested, the end is reached, or the copy fails.
pub(crate) async fn run(
    context: &Context,
    topics: watch::Receiver<Vec<SourceTopic>>,
) -> Result<(), MirrorError> {
    let mut failures = Failures::of("copying");
    let mut topics = topics;
    let mut name = None;
    loop {
        let resolve = async || Names::resolve(context, name.as_ref()).await;
        let Some(names) = retry(context, &mut failures, resolve).await? else { break };
        name = Some(names.name.clone());
        // Fence before loading, or an earlier instance could still commit, and this one would copy those records again.
        let Some(mut producer) = retry(context, &mut failures, async || names.fence(context).await).await?
        else {
            break;
        };
        let Some(state) =
            retry(context, &mut failures, async || names.load(context, &mut producer).await).await?
        else {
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
            suspensions: Suspensions::default(),
            schemas: SchemaCheck::new(context),
            is_first_start: true,
            size_limit: SizeLimit::new(context.options.buffer_bytes),
            limiter: RateLimiter::new(context.options.bytes_per_second_max, now),
            refreshed_at: now,
            maps_stored_at: now,
        };
        let ending = Box::pin(copier.run(&names)).await;
        // The target aborts the transaction at its timeout if this fails.
        drop(timeout(ABORT_TIMEOUT, copier.producer.close()).await);
        if context.has_moved(Target, &copier.store.state.clusters) {
            *context.translations.lock() = Ledger::default();
        }
        if ending? == Ending::Finished {
            break;
        }
    }
    Ok(())
}

#[derive(Debug, PartialEq, Eq)]
enum Ending {
    Finished,
    /// The target has forgotten the transactional id, as it does after seven days without a transaction.
    IdExpired,
    /// Another cluster has taken over the addresses of the source or the target.
    ClusterChanged,
}

struct Copier<'a> {
    context: &'a Context,
    producer: TransactionalProducer,
    store: Store<'a>,
    failures: &'a mut Failures,
    topics: &'a mut watch::Receiver<Vec<SourceTopic>>,
    /// The topics and partition counts that events have reported as being copied.
    announced: BTreeMap<Arc<str>, u32>,
    suspensions: Suspensions,
    schemas: SchemaCheck,
    is_first_start: bool,
    size_limit: SizeLimit,
    limiter: RateLimiter,
    refreshed_at: Instant,
    maps_stored_at: Instant,
}

/// What a copy starts with.
struct Start {
    topics: Vec<SourceTopic>,
    pipeline: Pipeline,
    /// The offsets at which the mirror ends, if it does.
    goal: Option<Goal>,
}

impl Copier<'_> {
    async fn run(&mut self, names: &Names) -> Result<Ending, MirrorError> {
        let context = self.context;
        loop {
            let interruption = match Box::pin(self.copy()).await {
                Ok(()) => return Ok(Ending::Finished),
                Err(interruption) if self.has_cluster_changed(&interruption) => {
                    return Ok(Ending::ClusterChanged);
                }
                Err(Interruption::Reconfigure) => continue,
                Err(Interruption::Topic { topic, reason, is_permanent }) => {
                    self.suspend(topic, reason, is_permanent);
                    continue;
                }
                Err(interruption) => interruption,
            };
            if let Interruption::Retry(reason) = &interruption {
                self.failures.on_failure(context, reason.clone());
                self.size_limit = SizeLimit::new(context.options.buffer_bytes);
            }
            let admin = context.target.admin();
            let described =
                context.unless_stopped(Box::pin(admin.describe_transaction(&names.state_topic))).await;
            match (described, interruption) {
                (Some(Ok(None)), _) => return Ok(Ending::IdExpired),
                (_, Interruption::Fatal(error)) => return Err(error),
                (None, _) => return Ok(Ending::Finished),
                _ => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Returns whether the mirror must start over on another cluster. An instance that its own target has fenced must not.
    fn has_cluster_changed(&self, interruption: &Interruption) -> bool {
        let has_moved = |side| self.context.has_moved(side, &self.store.state.clusters);
        has_moved(Target)
            || (has_moved(Source) && !matches!(interruption, Interruption::Fatal(MirrorError::Fenced)))
    }

    /// Copies from the committed state until the mirror is finished or interrupted.
    async fn copy(&mut self) -> Result<(), Interruption> {
        let context = self.context;
        let began = Instant::now();
        let Some(start) = context.unless_stopped(Box::pin(self.start())).await else { return Ok(()) };
        let Start { topics, mut pipeline, goal } = start?;
        let steady_at = Instant::now() + STEADY_TIME;
        // On a slow link, the other topics must get more time than a retry takes from them.
        let retry_at = self.suspensions.delay().map(|delay| Instant::now() + delay.max(began.elapsed() * 2));
        while self.suspensions.has_transient()
            || !goal.as_ref().is_some_and(|goal| goal.is_reached(&self.store.state))
        {
            let refresh_at = self.refreshed_at + context.options.refresh_interval;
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
                    self.suspensions.release();
                    return Err(Interruption::Reconfigure);
                },
                () = context.truncations.noticed() => return Err(Interruption::Reconfigure),
                () = sleep_until(retry_at.unwrap_or(ready_at)), if retry_at.is_some() => {
                    self.suspensions.release();
                    return Err(Interruption::Reconfigure);
                }
                () = next => {
                    self.schemas.expire(Instant::now());
                    let changes = self.refresh_if_due(&pipeline.routes, &pipeline.reader, steady_at).await?;
                    Box::pin(self.transfer(&mut pipeline, changes)).await?;
                }
                () = async {
                    sleep_until(ready_at).await;
                    drop(timeout_at(refresh_at, context.translated.notified()).await);
                } => {
                    let changes = self.refresh_if_due(&pipeline.routes, &pipeline.reader, steady_at).await?;
                    self.commit(changes).await?;
                }
            }
        }
        let goal =
            goal.filter(|goal| goal.is_reached(&self.store.state) && !self.suspensions.has_transient());
        Box::pin(self.finish(&pipeline.routes, goal)).await
    }

    /// Stores the remaining state. At the goal, also translates the groups, and fails if anything was left out.
    async fn finish(&mut self, routes: &Routes, goal: Option<Goal>) -> Result<(), Interruption> {
        let context = self.context;
        if goal.is_some() {
            self.check_targets(routes).await?;
            // Translate before the last commit, or the state would lack these translations.
            if groups::sync(context).await? {
                return Err(Interruption::Retry("some groups were not translated".to_owned()));
            }
            context.resolve_problems(CopyTopic, |topic| self.suspensions.contains(topic));
            context.resolve_problems(CheckTopic, |_| false);
        }
        let problems = context.status.problems();
        let mut changes = self.sampled_changes(routes);
        changes.store_maps(&self.store.state);
        self.commit(changes).await?;
        let Some(goal) = goal else { return Ok(()) };
        let reasons: Vec<_> = problems.iter().map(ToString::to_string).chain(goal.quorum_loss).collect();
        if reasons.is_empty() { Ok(()) } else { Err(MirrorError::Incomplete(reasons).into()) }
    }

    /// Brings the target's topics and the state up to date with the source, and starts reading.
    async fn start(&mut self) -> Result<Start, Interruption> {
        let context = self.context;
        // Resolve first. If an interrupted commit succeeded, the old positions would copy its records again.
        self.store.resolve(context, &mut self.producer).await?;
        let listing = Listing::fetch(context).await?;
        context.require_clusters(&self.store.state.clusters)?;
        self.topics.mark_unchanged();
        let active = listing.topics.iter().filter(|topic| !self.suspensions.contains(&topic.name)).collect();
        let (mut routes, mut changes, mut failures) =
            target::reconcile(context, &self.store.state, active).await?;
        failures.extend(listing.failures.clone());
        // If every topic is rejected from the start, the options or permissions are wrong.
        if std::mem::take(&mut self.is_first_start)
            && routes.is_empty()
            && failures.values().all(|failure| matches!(failure, Interruption::Fatal(_)))
            && let Some((_, failure)) = failures.pop_first()
        {
            return Err(failure);
        }
        self.suspend_all(failures)?;
        for (topic, known) in self.store.state.topics.iter() {
            if !known.is_dropped && (!listing.contains(topic) || context.is_skipped(topic)) {
                changes.topics.insert(topic.clone(), TopicState { is_dropped: true, ..known.clone() });
            }
        }
        // Commit before the reader starts, because the changes may move the positions that it starts from.
        self.commit(changes).await?;
        self.announce(&listing, &routes);
        let mut goal = None;
        if context.options.exit_at_end {
            let (found, failures) = Box::pin(Goal::fetch(context, &listing, &routes)).await?;
            routes.retain(|topic, _| !failures.contains_key(topic));
            self.suspend_all(failures)?;
            let changes = found.truncations(context, &self.store.state).await?;
            if !changes.losses.is_empty() {
                self.commit(changes).await?;
            }
            goal = Some(found);
        }
        let reader = Reader::start(context, &self.store.state, &routes).await?;
        let pipeline = Pipeline { reader, routes, next: None };
        Ok(Start { topics: listing.topics, pipeline, goal })
    }

    fn suspend(&mut self, topic: Arc<str>, reason: String, is_permanent: bool) {
        self.context.on_problem(CopyTopic, &topic, reason);
        self.suspensions.add(topic, is_permanent);
    }

    fn suspend_all(&mut self, failures: TopicFailures) -> Result<(), Interruption> {
        for (topic, failure) in failures {
            match failure.in_topic(&topic) {
                Interruption::Topic { topic, reason, is_permanent } => {
                    self.suspend(topic, reason, is_permanent)
                }
                other => return Err(other),
            }
        }
        Ok(())
    }

    /// Checks the target's topics once per refresh interval. Returns the changes for the next transaction.
    async fn refresh_if_due(
        &mut self,
        routes: &Routes,
        reader: &Reader,
        steady_at: Instant,
    ) -> Result<Changes, Interruption> {
        if self.refreshed_at.elapsed() < self.context.options.refresh_interval {
            return Ok(Changes::default());
        }
        self.refreshed_at = Instant::now();
        self.check_targets(routes).await?;
        let stalled = reader.stalled();
        for (topic, partition) in &stalled {
            let reason = format!(
                "source: the next record of {topic}/{partition} is unavailable; run `cairn doctor` there"
            );
            self.context.on_problem(CopyTopic, topic, reason);
        }
        if self.refreshed_at >= steady_at {
            self.suspensions.on_steady_copy();
            let still_fails = |topic: &str| self.suspensions.contains(topic) || stalled.contains_key(topic);
            self.context.resolve_problems(CopyTopic, still_fails);
        }
        Ok(self.sampled_changes(routes))
    }

    async fn check_targets(&self, routes: &Routes) -> Result<(), Interruption> {
        for (topic, route) in routes {
            target::check_id(self.context, topic, route).await?;
        }
        Ok(())
    }

    /// Returns the lags and caught-up times that are worth storing.
    fn sampled_changes(&self, routes: &Routes) -> Changes {
        let state = &self.store.state;
        let mut changes = Changes::default();
        for (key, sample) in self.context.status.samples() {
            let stored = state.checkpoints.get(&key).map(|at| (at.position, at.source_end, at.caught_up_ms));
            let (position, source_end, caught_up_ms) = stored.unwrap_or_default();
            if sample.end.max(position) != source_end.max(position) {
                changes.checkpoint(state, &key).source_end = sample.end;
            }
            if let Some((route, reached_ms)) = routes.get(&key.0).zip(sample.reached_at.map(millis))
                && reached_ms.saturating_sub(caught_up_ms) > route.tombstone_retention_ms / CAUGHT_UP_WRITES
            {
                changes.checkpoint(state, &key).caught_up_ms = reached_ms;
            }
        }
        changes
    }

    fn announce(&mut self, listing: &Listing, routes: &Routes) {
        for (topic, _) in self.announced.extract_if(.., |topic, _| !listing.contains(topic)) {
            self.context.report(Event::TopicDeleted { topic: topic.to_string() });
        }
        for (topic, route) in routes {
            if self.announced.insert(Arc::clone(topic), route.partitions) != Some(route.partitions) {
                let topic = topic.to_string();
                let target_topic = route.target_topic.to_string();
                self.context.report(Event::Copying { topic, target_topic, partitions: route.partitions });
            }
        }
    }

    /// Copies records in one transaction, which also commits `changes`.
    async fn transfer(&mut self, pipeline: &mut Pipeline, changes: Changes) -> Result<(), Interruption> {
        let started = Instant::now();
        let mut transaction = self.producer.begin();
        let topics = Topics::default();
        let mut transfer = Transfer::new(
            self.context,
            &self.store.state,
            changes,
            &mut transaction,
            &topics,
            &mut self.schemas,
        );
        let sent = async {
            transfer.fill(pipeline, &mut self.limiter, self.size_limit.bytes()).await?;
            Ok::<_, Interruption>((
                transfer.weight,
                transfer.needs_new_reader,
                transfer.finish(&pipeline.routes).await?,
            ))
        };
        let (weight, needs_new_reader, mut changes) = tokio::select! {
            sent = Box::pin(sent) => sent?,
            stalled = Box::pin(topics.stalled(self.context)) => return Err(stalled),
        };
        store_maps_if_due(&mut self.maps_stored_at, &self.store.state, &mut changes);
        let bytes = self.store.commit(self.context, transaction, changes).await?;
        self.on_commit(bytes);
        self.size_limit.on_commit(weight, started.elapsed());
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
        self.limiter.charge(entry_bytes, Instant::now());
        self.failures.on_success(self.context);
    }
}

fn store_maps_if_due(stored_at: &mut Instant, state: &State, changes: &mut Changes) {
    if stored_at.elapsed() >= MAP_INTERVAL {
        *stored_at = Instant::now();
        changes.store_maps(state);
    }
}
