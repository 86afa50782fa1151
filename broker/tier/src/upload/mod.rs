//! Uploads and total retention for the partitions that this broker leads.
//!
//! ```text
//!  each poll:  image ─► committed manifests leave their chains ─► plan ─► queue
//!  job:        marker ─► local read ─► log objects, indexes, pages ─► read back ─► manifest ─► read back ─► chain
//!  check job:  listing ─► report of lost offsets ─► replacements ─► manifest ─► chain
//!  each commit interval:  raised starts, and the newest manifest of each chain ─► quorum
//! ```
//!
//! One task owns all state. A partition runs one job at a time, and then goes to the back of the queue.
//!
//! Only the image says whether a commit applied. A leader keeps every manifest that it may have proposed until the pointer
//! reaches or passes it (`upload/chain.rs`).
//!
//! A manifest takes its sequence number after its objects. The sweep needs this order to tell garbage from an upload in flight.
//!
//! Timestamps need not rise with offsets, so an expired local segment does not imply that the objects before it have
//! expired.

mod chain;
mod checks;
mod erasure;
mod head;
mod job;
mod lag;
mod limits;
mod object;
mod partition;
mod plan;
mod repair;
mod retention;
#[cfg(test)]
mod tests;

pub(crate) use object::LogObject;

use crate::{cleanup::Deletions, context::Context, error::TierError, status::MarkerState};
use cairn_base::{
    clock::Monotonic,
    ids::{TopicId, TopicPartition},
};
use cairn_metadata::{
    ClusterState, Command, DiskCondition, ErasureChange, ErasureStep, PartitionRecord, SCHEMAS_TOPIC,
    TierKind, TierStart,
};
use checks::Checks;
use erasure::BackupErasure;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use job::{Done, Shared};
use limits::Limits;
use partition::{Partition, Settings, Time, View};
use plan::Step;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

/// The manifest entries that a broker keeps in memory between uploads, at 80 bytes each.
const CACHED_ENTRIES_MAX: usize = 100_000;

enum Event {
    Poll,
    /// A job has ended. `None` if it was cancelled.
    Finished(Option<Box<(TopicPartition, Result<Done, TierError>)>>),
    /// The proposals have ended, with this error.
    Proposed(Option<String>),
}

struct Uploader {
    shared: Arc<Shared>,
    /// The image of the last poll.
    image: Arc<ClusterState>,
    /// Caches the settings in that image.
    settings: BTreeMap<TopicId, Option<Settings>>,
    partitions: BTreeMap<TopicPartition, Partition>,
    /// When this process last found all objects of a partition, so that a new epoch need not check them again.
    intact_at: BTreeMap<TopicPartition, Monotonic>,
    /// How often a missing store had returned at the last poll.
    store_returns: u64,
    queue: VecDeque<TopicPartition>,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    jobs: usize,
    /// The partition that started a rewrite last. Rewrites are long, so only one runs at a time.
    last_rewrite: Option<TopicPartition>,
    is_proposing: bool,
    commit_at: Monotonic,
    /// Whether an erasure needs a commit, or a replica needs one to free disk space, so that `commit_at` does not apply.
    is_commit_urgent: bool,
    commit_error: Option<String>,
}

pub(crate) async fn run(context: Arc<Context>, deletions: Arc<Deletions>) {
    let image = context.host.image();
    let limits = Limits::new(&context.options);
    let mut uploader = Uploader {
        shared: Arc::new(Shared { context, deletions, limits, sequence: 0.into() }),
        image,
        settings: BTreeMap::new(),
        partitions: BTreeMap::new(),
        intact_at: BTreeMap::new(),
        store_returns: 0,
        queue: VecDeque::new(),
        events: FuturesUnordered::new(),
        jobs: 0,
        last_rewrite: None,
        is_proposing: false,
        commit_at: Monotonic::default(),
        is_commit_urgent: false,
        commit_error: None,
    };
    uploader.poll();
    while let Some(event) = uploader.events.next().await {
        match event {
            Event::Poll => uploader.poll(),
            Event::Finished(finished) => uploader.finish(finished.map(|finished| *finished)),
            Event::Proposed(error) => {
                uploader.is_proposing = false;
                uploader.commit_error = error;
            }
        }
    }
}

impl Uploader {
    fn poll(&mut self) {
        let context = Arc::clone(&self.shared.context);
        let Context { host, options, .. } = &*context;
        self.apply_image(host.image());
        let time = self.time();
        self.is_commit_urgent = false;
        self.request_checks(time.now);
        for id in context.replicas.uploaded_partitions() {
            self.plan(id, &time);
        }
        self.start_jobs();
        if !self.is_proposing && (self.is_commit_urgent || time.now >= self.commit_at) {
            self.propose(time.now);
        }
        let mut budget = CACHED_ENTRIES_MAX;
        let mut pending = Vec::new();
        let shared_error = context.status.lock().marker_error.clone().or_else(|| self.commit_error.clone());
        for partition in self.partitions.values_mut() {
            partition.limit_memory(&mut budget, Monotonic(time.now.0 + options.deletion_delay));
            if let Some(mut upload) = partition.pending(time.now) {
                upload.error = upload.error.or_else(|| shared_error.clone());
                pending.push(upload);
            }
        }
        let unchecked = self.partitions.values().filter(|partition| partition.checks.is_first).count();
        let mut status = context.status.lock();
        status.pending = pending;
        status.unchecked_partitions = unchecked;
        status.unstable_for =
            self.partitions.values().filter_map(|partition| partition.unstable.due_for(time.now)).max();
        drop(status);
        self.events.push(host.sleep(options.poll_interval).map(|()| Event::Poll).boxed());
    }

    fn request_checks(&mut self, now: Monotonic) {
        let Context { losses, options, .. } = &*self.shared.context;
        let store_returns = losses.store_returns();
        if std::mem::replace(&mut self.store_returns, store_returns) != store_returns {
            self.intact_at.clear();
            self.partitions.values_mut().for_each(|partition| partition.checks.restart());
        }
        self.intact_at.retain(|_, at| now.since(*at) < options.check_interval);
        for id in losses.take_requested() {
            self.partitions.get_mut(&id).into_iter().for_each(|partition| partition.checks.request());
        }
    }

    /// Completes the commits that the image shows, and drops the state and the jobs of past leader epochs.
    fn apply_image(&mut self, image: Arc<ClusterState>) {
        if !image.topics.ptr_eq(&self.image.topics) || image.changes_tier_policies_since(&self.image) {
            self.settings.clear();
        }
        self.partitions.retain(|id, partition| {
            partition.due = None;
            partition.expired_below = None;
            let Some(garbage) = partition.chain.observe(image.tiering.pointer(*id).copied()) else {
                return false;
            };
            self.shared.deletions.schedule(garbage);
            image.partition(*id).is_some_and(|record| record.leader_epoch == partition.epoch)
                && image.topic(id.topic).and_then(|topic| image.tier_kind(topic)) == Some(partition.kind)
        });
        self.queue.retain(|id| self.partitions.contains_key(id));
        self.image = image;
    }

    fn time(&self) -> Time {
        let clock = &self.shared.context.clock;
        Time { now: clock.now(), wall_ms: clock.wall_ms(), ages: clock.ages() }
    }

    /// Plans a partition's next job, if both the image and the replica say that this broker leads it in the same epoch.
    fn plan(&mut self, id: TopicPartition, time: &Time) -> Option<()> {
        let Context { broker, replicas, options, .. } = &*self.shared.context;
        let image = &*self.image;
        let record = image.partition(id).filter(|record| record.leader == Some(*broker))?;
        let settings = (*self.settings.entry(id.topic).or_insert_with(|| settings(image, id.topic)))?;
        let partition = self.partitions.entry(id).or_insert_with(|| {
            let pointer = image.tiering.pointer(id).copied();
            // The uploads of this leader verify their own objects.
            let is_empty = pointer.is_none_or(|pointer| pointer.is_empty());
            let checks =
                Checks::new(self.intact_at.get(&id).copied().or(is_empty.then_some(time.now)), options);
            Partition::new(id, record.leader_epoch, settings.policy.kind, pointer, checks)
        });
        let backlog = replicas.backlog(id, partition.uploaded_end()).ok();
        let mut backlog = backlog.filter(|backlog| backlog.leader_epoch == partition.epoch)?;
        backlog.is_disk_low |= partition.kind == TierKind::Tier && has_full_replica(image, record);
        let pending = image.pending_erasure(id).filter(|(_, pending)| {
            partition.kind == TierKind::Backup && pending.backup_replaced_in != Some(partition.epoch)
        });
        partition.erasure.take_if(|erasure| pending.is_none_or(|(pending, _)| pending != erasure.id));
        if let Some((erasure, pending)) = pending
            && pending.step(*broker, record.partition_epoch) == Some(ErasureStep::Done)
        {
            partition.erasure.get_or_insert_with(|| BackupErasure::new(erasure));
        }
        self.is_commit_urgent |= backlog.is_disk_low || partition.erasure.is_some();
        partition.plan(&View {
            record,
            settings,
            backlog,
            loss: image.tiering.lost.get(&id).cloned(),
            consent: image.tiering.loss_consent(id),
            options,
            time,
        });
        if partition.due.is_some() && !std::mem::replace(&mut partition.is_queued, true) {
            self.queue.push_back(id);
        }
        Some(())
    }

    fn start_jobs(&mut self) {
        let context = &self.shared.context;
        let Some(cluster) = self.image.cluster.filter(|_| context.is_store_usable()) else { return };
        while self.jobs < context.options.uploads_max
            && let Some(id) = self.queue.pop_front()
        {
            let rewriter = self.last_rewrite.and_then(|id| self.partitions.get(&id));
            let is_rewriting = rewriter.is_some_and(Partition::is_rewriting);
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            partition.is_queued = false;
            if partition.due.is_some_and(|work| work.step == Step::Rewrite) {
                if is_rewriting {
                    continue;
                }
                self.last_rewrite = Some(id);
            }
            if let Some(job) = partition.start(&self.shared, cluster) {
                self.jobs += 1;
                self.events.push(job.map(|finished| Event::Finished(finished.ok().map(Box::new))).boxed());
            }
        }
    }

    fn finish(&mut self, finished: Option<(TopicPartition, Result<Done, TierError>)>) {
        self.jobs -= 1;
        let time = self.time();
        let options = &self.shared.context.options;
        if let Some((id, result)) = finished
            && let Some(partition) = self.partitions.get_mut(&id)
        {
            #[cfg(feature = "planted-bugs")]
            if options.plant == Some(crate::options::TierPlant::DeletionBeforeCommit)
                && let Ok(Done::Written { dropped, .. }) = &result
            {
                self.shared.deletions.schedule_at_once(dropped);
            }
            match &result {
                Ok(Done::Checked(checked)) if checked.is_damaged => drop(self.intact_at.remove(&id)),
                Ok(Done::Checked(_)) => drop(self.intact_at.insert(id, time.now)),
                // An upload has failed at an object that it needs.
                Err(TierError::Corrupt { .. }) => partition.checks.request(),
                _ => {}
            }
            partition.finish(result, options, time.now);
            self.plan(id, &time);
        }
        self.start_jobs();
    }

    /// Proposes the staged manifests, oldest first, and the raised starts. The starts need no store.
    fn propose(&mut self, now: Monotonic) {
        let context = Arc::clone(&self.shared.context);
        let broker = context.broker;
        let count_max = context.options.commit_partitions_max;
        let has_marker = context.status.lock().marker == MarkerState::Matches;
        let mut commits = BTreeMap::new();
        let mut starts = Vec::new();
        let mut replaced = Vec::new();
        for (&partition, state) in &self.partitions {
            if let Some(erasure) = state.erasure.as_ref().filter(|erasure| erasure.is_complete()) {
                replaced.push((partition, state.epoch, erasure.id));
            }
            let commit = state.chain.commit(partition, state.epoch).filter(|_| has_marker);
            commits.extend(state.chain.oldest_staged().map(|oldest| oldest.sequence).zip(commit));
            starts.extend(state.expired_below.map(|start| TierStart {
                partition,
                leader_epoch: state.epoch,
                start,
            }));
        }
        let is_full = commits.len() > count_max;
        let commits: Vec<_> = commits.into_values().take(count_max).collect();
        let mut commands =
            Vec::from_iter((!commits.is_empty()).then_some(Command::CommitTiers { broker, commits }));
        commands.extend(
            starts
                .chunks(count_max)
                .map(|starts| Command::RaiseTierStarts { broker, starts: starts.to_vec() }),
        );
        commands.extend(
            replaced
                .chunks(count_max)
                .map(|replaced| Command::AlterErasure(ErasureChange::BackupsReplaced(replaced.to_vec()))),
        );
        if commands.is_empty() {
            self.commit_error = None;
            return;
        }
        self.is_proposing = true;
        self.commit_at = if is_full { now } else { Monotonic(now.0 + context.options.commit_interval) };
        let proposals = async move {
            let mut last_error = None;
            for command in commands {
                if let Err(error) = context.host.propose(command).await {
                    last_error = Some(format!("cannot commit the upload: {error}"));
                }
            }
            Event::Proposed(last_error)
        };
        self.events.push(proposals.boxed());
    }
}

/// A broker with a full disk gives up its leaderships, so it can free space only if the other brokers upload for it.
fn has_full_replica(image: &ClusterState, record: &PartitionRecord) -> bool {
    let mut brokers = record.replicas.iter().filter_map(|id| image.broker(id));
    brokers.any(|broker| broker.is_live() && broker.disk == DiskCondition::Full)
}

/// Returns `None` for an untiered topic, and for every topic from a quorum recovery until the adoption.
fn settings(image: &ClusterState, topic: TopicId) -> Option<Settings> {
    let topic = image.topic(topic).filter(|_| !image.tiering.is_recovered)?;
    let config = topic.config().ok()?;
    let lag_max_ms = config.compaction_lag_max_ms.filter(|_| config.cleanup.compact);
    Some(Settings {
        policy: image.tier_policy(topic)?,
        segment_bytes: config.segment_bytes,
        holds_schemas: topic.name == SCHEMAS_TOPIC,
        compaction_lag_max: lag_max_ms.map(|lag_ms| Duration::from_millis(lag_ms.unsigned_abs())),
    })
}
