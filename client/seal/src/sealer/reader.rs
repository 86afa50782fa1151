//! Reads the partitions of one topic id, and publishes their leaves at each interval. A failure of one partition does not stop the
//! others.

use super::{
    Interruption, SEALING, Sealer,
    group::Offsets,
    plan::{self, Facts},
    session::require_current_routes,
    stopped,
};
use crate::{Cause, Event, store::Start};
use cairn_client::{
    Client, ConsumeError, Consumer, OffsetAt, PartitionDescription, RecordRun, TopicDescription,
};
use futures_util::{StreamExt as _, future::LocalBoxFuture, stream::FuturesUnordered};
use std::{collections::BTreeSet, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, interval},
};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// A partition, and the offset at which its log diverges from the sealed one.
type Divergence = (u32, Result<i64, Interruption>);

/// What a session gives to each of its readers.
pub(super) struct Context {
    /// The cluster on which the session began.
    pub(super) cluster_id: Option<String>,
    pub(super) descriptions: watch::Receiver<TopicDescription>,
    /// The group's offsets at the start of the session, until a reader has compared them with the trees.
    pub(super) committed: Offsets,
    pub(super) sealed: watch::Sender<Offsets>,
    /// The offsets at which to stop.
    pub(super) ends: Option<Offsets>,
}

pub(super) struct Reader<'a> {
    sealer: &'a mut Sealer,
    client: &'a Client,
    topic_id: String,
    context: &'a mut Context,
    consumer: Option<Consumer>,
    /// The partitions that `consumer` reads and that have not failed.
    reading: BTreeSet<u32>,
    /// The partitions with a reported problem.
    failing: BTreeSet<u32>,
    /// The partitions in `lookups`.
    diverged: BTreeSet<u32>,
    lookups: FuturesUnordered<LocalBoxFuture<'a, Divergence>>,
    /// Whether a partition can continue at a new position, for which the consumer must be replaced.
    is_stale: bool,
    next_progress: Instant,
}

impl<'a> Reader<'a> {
    pub(super) fn new(sealer: &'a mut Sealer, client: &'a Client, context: &'a mut Context) -> Self {
        let topic_id = context.descriptions.borrow().summary.topic_id.clone();
        Self {
            sealer,
            client,
            topic_id,
            context,
            consumer: None,
            reading: BTreeSet::new(),
            failing: BTreeSet::new(),
            diverged: BTreeSet::new(),
            lookups: FuturesUnordered::new(),
            is_stale: false,
            next_progress: Instant::now() + PROGRESS_INTERVAL,
        }
    }

    /// Returns `Ok` at the end, or after a request to stop.
    pub(super) async fn run(mut self, stop: &watch::Receiver<bool>) -> Result<(), Interruption> {
        // Before any read: a directory that was restored from a backup must start new trees, or its leaves
        // could fork the old ones (E1).
        self.on_description()?;
        // The reader would not wait for a fetch to reveal that a partition without new offsets has been truncated.
        for (partition, end) in self.context.ends.clone().unwrap_or_default() {
            if self.position(partition) >= Some(end) {
                self.look_up_divergence(partition, false);
            }
        }
        let mut ticks = interval(self.sealer.interval);
        ticks.reset();
        let mut stopped = Box::pin(stopped(stop));
        while !self.is_at_end() {
            if self.is_stale {
                Box::pin(self.replace_consumer()).await?;
            }
            tokio::select! {
                () = &mut stopped => break,
                _ = ticks.tick() => {
                    self.publish()?;
                    // A slow disk must leave time for reading.
                    ticks.reset();
                }
                Ok(()) = self.context.descriptions.changed() => self.on_description()?,
                Some((partition, found)) = self.lookups.next() => self.on_divergence(partition, found)?,
                Some(item) = async { Some(self.consumer.as_mut()?.next_batch().await) } => {
                    self.require_cluster()?;
                    match item.unwrap_or(Err(ConsumeError::Closed)) {
                        Ok(run) => self.on_run(run)?,
                        Err(error) => self.on_error(error)?,
                    }
                }
            }
        }
        self.publish()
    }

    /// Ends the session if the client has moved to another cluster, whose log would look like a truncation or a continuation of the
    /// sealed one. The next session checks that cluster's lineage. Call this before changing a tree.
    fn require_cluster(&self) -> Result<(), Interruption> {
        match self.client.admin().routed_cluster_id() == self.context.cluster_id {
            true => Ok(()),
            false => Err(Interruption::retry("the addresses lead to another cluster")),
        }
    }

    fn position(&self, partition: u32) -> Option<i64> {
        Some(self.sealer.appender.tree(partition, &self.topic_id)?.position())
    }

    /// Whether each partition has reached its end offset.
    fn is_at_end(&self) -> bool {
        let is_done = |(partition, end): (&u32, &i64)| self.position(*partition) >= Some(*end);
        self.context.ends.as_ref().is_some_and(|ends| self.lookups.is_empty() && ends.iter().all(is_done))
    }

    /// Starts the trees that are missing, and resumes the partitions that are not being read.
    fn on_description(&mut self) -> Result<(), Interruption> {
        self.require_cluster()?;
        let found = self.context.descriptions.borrow_and_update().partitions.clone();
        let start = |found: &PartitionDescription| {
            let partition = found.partition;
            let tree = self.sealer.appender.store.trees.get(&found.partition);
            let (cause, first_offset) = plan::new_tree(Facts {
                topic_id: &self.topic_id,
                log_start: found.log_start_offset.filter(|_| found.leader.is_some()),
                committed: self.context.committed.get(&partition).copied(),
                tree: tree.map(|tree| (&*tree.state.topic_id, tree.sealed_end())),
            })?;
            Some(Start { partition, topic_id: self.topic_id.clone(), first_offset, cause })
        };
        let starts: Vec<Start> = found.iter().filter_map(start).collect();
        if !starts.is_empty() || self.consumer.is_none() {
            self.sealer.appender.start_trees(&self.topic_id, &starts)?;
        }
        self.context.committed.clear();
        for partition in self.failing.intersection(&self.reading).copied().collect::<Vec<_>>() {
            self.failing.remove(&partition);
            self.sealer.reporter.resolve(&subject(partition));
        }
        let has_unread = self.readable().any(|partition| !self.reading.contains(&partition));
        self.is_stale |= has_unread;
        Ok(())
    }

    fn readable(&self) -> impl Iterator<Item = u32> {
        let partitions = self.sealer.appender.store.trees.keys().copied();
        partitions
            .filter(|partition| self.position(*partition).is_some() && !self.diverged.contains(partition))
    }

    /// Starts a consumer at the trees' positions. With their epochs, each leader checks that its log has not been truncated.
    async fn replace_consumer(&mut self) -> Result<(), Interruption> {
        self.reading = self.readable().collect();
        self.consumer = None;
        self.is_stale = false;
        let topic = &self.sealer.topic;
        let mut builder = self.client.consumer();
        for tree in
            self.reading.iter().filter_map(|partition| self.sealer.appender.store.trees.get(partition))
        {
            builder =
                builder.assign_at(topic, tree.origin().partition, tree.position(), tree.read_epochs().last());
        }
        if !self.reading.is_empty() {
            self.consumer = Some(builder.build().await?);
        }
        require_topic_id(self.client, topic, &self.topic_id).await?;
        self.sealer.has_started = true;
        Ok(())
    }

    fn on_run(&mut self, run: RecordRun) -> Result<(), Interruption> {
        let partition = run.partition_number();
        // After a malformed record, the consumer continues with the next run.
        if self.reading.contains(&partition)
            && let Err(reason) = self.sealer.appender.append(run)?
        {
            self.consumer
                .iter_mut()
                .try_for_each(|consumer| consumer.pause(&self.sealer.topic, partition))?;
            return self.fail(partition, Interruption::retry(reason));
        }
        Ok(())
    }

    fn on_error(&mut self, error: ConsumeError) -> Result<(), Interruption> {
        match error {
            ConsumeError::OffsetOutOfRange { partition, offset, log_start, .. } if offset < log_start => {
                if self.reading.remove(&partition) {
                    self.sealer.appender.skip_deleted(partition, log_start)?;
                    self.is_stale = true;
                }
                Ok(())
            }
            ConsumeError::OffsetOutOfRange { partition, .. }
            | ConsumeError::LogTruncated { partition, .. } => {
                self.look_up_divergence(partition, true);
                Ok(())
            }
            ConsumeError::Damaged { partition, damaged_from, damaged_to, .. } => {
                let last = damaged_to - 1;
                let reason = format!(
                    "offsets {damaged_from} to {last} are corrupt on the brokers: run `cairn doctor`"
                );
                self.fail(partition, Interruption::retry(reason))
            }
            ConsumeError::Corrupt { partition, .. } | ConsumeError::Rejected { partition, .. } => {
                self.fail(partition, error.into())
            }
            _ => {
                self.publish()?;
                Err(error.into())
            }
        }
    }

    /// Stops a partition until the next description.
    fn fail(&mut self, partition: u32, interruption: Interruption) -> Result<(), Interruption> {
        match interruption {
            Interruption::Retry(error) | Interruption::Rejected(error) if self.context.ends.is_none() => {
                self.reading.remove(&partition);
                self.failing.insert(partition);
                self.sealer.reporter.problem(&subject(partition), error);
                Ok(())
            }
            _ => self.publish().and(Err(interruption)),
        }
    }

    /// Unless the leader has rejected the position, only an epoch that ends too early counts. Compaction can make a log forget
    /// epochs, which would look like a truncation too.
    fn look_up_divergence(&mut self, partition: u32, is_rejected: bool) {
        let Some(tree) = self.sealer.appender.tree(partition, &self.topic_id) else { return };
        let client = self.client;
        let epochs = tree.read_epochs();
        let position = tree.position();
        let topic = self.sealer.topic.clone();
        let topic_id = self.topic_id.clone();
        self.reading.remove(&partition);
        self.diverged.insert(partition);
        self.lookups.push(Box::pin(async move {
            let found = find_epoch_end(client, &topic, &topic_id, partition, epochs.last()).await;
            let divergence = |(epoch, end): (Option<i32>, i64)| {
                epoch
                    .filter(|_| is_rejected || end < position)
                    .map_or(end, |epoch| epochs.divergence(epoch, end))
            };
            (partition, found.map(divergence))
        }));
    }

    fn on_divergence(
        &mut self,
        partition: u32,
        found: Result<i64, Interruption>,
    ) -> Result<(), Interruption> {
        self.require_cluster()?;
        self.diverged.remove(&partition);
        match found {
            Ok(first_offset) if Some(first_offset) < self.position(partition) => {
                let start = Start {
                    partition,
                    topic_id: self.topic_id.clone(),
                    first_offset,
                    cause: Cause::Truncated,
                };
                self.sealer.appender.start_trees(&self.topic_id, &[start])?;
                self.is_stale = true;
                self.publish()
            }
            // The log contains the position, although a deposed leader may have rejected it. The next description resumes reading.
            Ok(_) => Ok(()),
            Err(interruption) => self.fail(partition, interruption),
        }
    }

    /// Publishes the pending leaves, and passes the sealed offsets to the group.
    fn publish(&mut self) -> Result<(), Interruption> {
        self.require_cluster()?;
        let has_grown = self.sealer.appender.publish()?;
        self.sealer.reporter.resolve(SEALING);
        let trees =
            self.sealer.appender.store.trees.iter().filter(|(_, tree)| tree.state.topic_id == self.topic_id);
        let sealed: Offsets = trees.map(|(partition, tree)| (*partition, tree.sealed_end())).collect();
        if has_grown && Instant::now() >= self.next_progress {
            self.next_progress = Instant::now() + PROGRESS_INTERVAL;
            let lag = |(partition, sealed): (&u32, &i64)| {
                u64::try_from(self.consumer.as_ref()?.end_offset(&self.sealer.topic, *partition)? - sealed)
                    .ok()
            };
            let records = self.sealer.appender.records();
            let lag = sealed.iter().filter_map(lag).sum();
            self.sealer.reporter.report(Event::Progress { records, lag });
        }
        // Only after publishing, because the next session takes a committed offset beyond the tree for a restored directory.
        if *self.context.sealed.borrow() != sealed {
            self.context.sealed.send_replace(sealed);
        }
        Ok(())
    }
}

fn subject(partition: u32) -> String {
    format!("reading partition {partition}")
}

/// The client finds topics by name, so it would apply a position to a topic that has just been recreated.
async fn require_topic_id(client: &Client, topic: &str, topic_id: &str) -> Result<(), Interruption> {
    match client.admin().routed_topic_id(topic).await? {
        Some(routed) if routed == topic_id => Ok(()),
        _ => Err(Interruption::retry("the topic was deleted or recreated")),
    }
}

/// Returns the log's latest epoch up to `epoch`, and the offset at which it ends. Without `epoch`, returns the end of the log.
async fn find_epoch_end(
    client: &Client,
    topic: &str,
    topic_id: &str,
    partition: u32,
    epoch: Option<i32>,
) -> Result<(Option<i32>, i64), Interruption> {
    require_current_routes(client, topic).await?;
    let admin = client.admin();
    let partitions = [partition];
    let at = epoch.map_or(OffsetAt::Latest, OffsetAt::EpochEnd);
    let found = Box::pin(admin.list_offsets(topic, &partitions, at)).await?.pop();
    require_topic_id(client, topic, topic_id).await?;
    let end = found.and_then(|found| Some((found.leader_epoch.filter(|epoch| *epoch >= 0), found.offset?)));
    end.ok_or_else(|| Interruption::retry("the leader did not report the end of its log"))
}
