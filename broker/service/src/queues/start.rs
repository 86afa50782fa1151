//! Decides where a group starts in a topic. The coordinator first applies the settings that were confirmed,
//! then has the leaders look up the offsets, and stores them before a member joins or a leader opens the queue.
//!
//! A leader that decided at its first open might lack a confirmed setting, and would skip the jobs sent since the join. The
//! cost is that a first subscription needs the quorum and, except with `earliest`, a leader for each partition.

use super::{error::QueueError, own_context};
use crate::{ListOffsetsError, OffsetRequest, Queues, ServiceBug};
use cairn_base::{
    budget::Client,
    clock::Monotonic,
    ids::{PartitionIndex, TopicId, TopicPartition},
};
use cairn_coordinator::{
    CoordinatorError,
    share::{Start, StateCall, StateCallKind, StateReply},
};
use cairn_metadata::{
    ClusterState,
    group_config::{OffsetReset, ShareSettings},
};
use cairn_replication::{FetchError, Isolation, OffsetQuery};
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::{OnceCell, Semaphore};

const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Lets one call at a time decide a group's start in a topic. Otherwise each of the topic's partitions would call every leader.
#[derive(Default)]
pub(super) struct Starting(Mutex<BTreeMap<(String, TopicId), Weak<Semaphore>>>);

impl Starting {
    fn gate(&self, group: &str, topic: TopicId) -> Arc<Semaphore> {
        let mut gates = self.0.lock();
        gates.retain(|_, gate| gate.strong_count() > 0);
        let known = gates.entry((group.to_owned(), topic)).or_default();
        let gate = known.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        *known = Arc::downgrade(&gate);
        gate
    }
}

/// One call's attempt to start topics.
struct Attempt<'a> {
    queues: &'a Queues,
    client: &'a Client,
    group: &'a str,
    deadline: Monotonic,
    /// Set once this broker has applied the changes that were confirmed before the call.
    caught_up: OnceCell<()>,
}

impl Queues {
    /// Stores the group's start in those of the topics that have none. This broker coordinates the group.
    pub(super) async fn start_topics(
        &self,
        client: &Client,
        group: &str,
        topics: &[TopicId],
        timeout: Duration,
    ) -> Result<(), CoordinatorError> {
        // The caller's timeout would not name the cause.
        let deadline = Monotonic(self.base.clock.now().0 + timeout.min(self.options.serve_timeout) * 9 / 10);
        let attempt = Attempt { queues: self, client, group, deadline, caught_up: OnceCell::new() };
        let starts: Vec<_> = topics.iter().map(|topic| attempt.start(*topic)).collect();
        join_all(starts).await.into_iter().collect()
    }

    /// Looks up a start in a partition that this broker leads: the first record since a time, or else the end.
    pub(super) async fn find_start(
        &self,
        partition: TopicPartition,
        since_ms: Option<i64>,
        isolation: Isolation,
    ) -> Result<Start, QueueError> {
        let (epoch, _) = self.leadership(partition, None)?;
        let leader_epoch = Some(epoch);
        // The end is read first, so that a record which arrives during a fruitless search is not skipped.
        let end = self.replicas.list_offset_in(partition, OffsetQuery::Latest, isolation, leader_epoch)?;
        let query = since_ms.map_or(OffsetQuery::Latest, OffsetQuery::Timestamp);
        let request = OffsetRequest { partition, leader_epoch, query, isolation };
        let mut found = self.partitions.list_offsets(&own_context(), vec![request]).await.map_err(
            |error| match error {
                ListOffsetsError::Rejected(rejection) => QueueError::Rejected(rejection),
                ListOffsetsError::TimedOut => {
                    QueueError::Unavailable("the search for its first offset timed out".into())
                }
            },
        )?;
        let found = found.pop().transpose()?.and_then(|found| found.offset);
        Ok(Start { offset: found.or(end.offset).ok_or(FetchError::NotAvailable)?, leader_epoch })
    }

    /// The timestamp of the oldest record that a group with these settings reads, if they name an age.
    pub(super) fn start_time(&self, settings: &ShareSettings) -> Option<i64> {
        let OffsetReset::ByDuration(age) = settings.offset_reset else { return None };
        let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        Some(self.base.clock.wall_ms().saturating_sub(age_ms).max(0))
    }
}

impl Attempt<'_> {
    async fn start(&self, topic: TopicId) -> Result<(), CoordinatorError> {
        let Self { queues, group, .. } = *self;
        let coordinator = &queues.coordinator;
        let gate = queues.starting.gate(group, topic);
        let mut problem = "an earlier request is still waiting for the quorum or a leader".to_owned();
        let decide = async {
            let _gate = gate.acquire().await;
            while let Some(partitions) = coordinator.share_partitions_to_start(group, topic)? {
                // The list must come from current metadata too. A partition that it lacks would start at its beginning.
                if !partitions.is_empty() && !self.caught_up.initialized() {
                    "the metadata quorum does not respond".clone_into(&mut problem);
                    if self.caught_up.get_or_try_init(|| self.catch_up()).await.is_err() {
                        queues.base.sleep(RETRY_AFTER).await;
                    }
                    continue;
                }
                "a leader does not respond".clone_into(&mut problem);
                let (starts, failure) = self.find_starts(topic, partitions).await;
                // What was found is stored even so. A later lookup would pass the records that arrive meanwhile.
                coordinator.start_share_topic(self.client, group, topic, &starts, failure.is_none()).await?;
                if let Some(failure) = failure {
                    problem = failure;
                    queues.base.sleep(RETRY_AFTER).await;
                }
            }
            Ok(())
        };
        let decided = queues.base.with_timeout(self.time_left(), Box::pin(decide)).await;
        decided.unwrap_or_else(|| {
            Err(CoordinatorError::NotAvailable(format!("it cannot store where the queue starts: {problem}")))
        })
    }

    fn time_left(&self) -> Duration {
        self.deadline.since(self.queues.base.clock.now())
    }

    async fn catch_up(&self) -> Result<(), cairn_metadata::ProposeError> {
        if self.queues.base.planted.is(ServiceBug::StartByStaleSettings) {
            return Ok(());
        }
        self.queues.topics.catch_up().await
    }

    /// Returns the starts that the leaders have found in time, and why one is missing.
    async fn find_starts(
        &self,
        topic: TopicId,
        partitions: Vec<PartitionIndex>,
    ) -> (BTreeMap<PartitionIndex, Start>, Option<String>) {
        let queues = self.queues;
        let image = queues.base.image();
        let settings = image.share_settings(self.group);
        let mut starts = BTreeMap::new();
        if settings.offset_reset == OffsetReset::Earliest
            || queues.base.planted.is(ServiceBug::JoinBeforeStart)
        {
            return (starts, None);
        }
        let since_ms = queues.start_time(&settings);
        let isolation =
            if settings.read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
        let wanted = partitions.len();
        let mut lookups = FuturesUnordered::new();
        for partition in partitions {
            let image = &*image;
            lookups.push(async move {
                (
                    partition,
                    self.call_leader(image, TopicPartition { topic, partition }, since_ms, isolation).await,
                )
            });
        }
        let mut failure = "a leader does not respond".to_owned();
        let collect = async {
            while let Some((partition, found)) = lookups.next().await {
                match found {
                    Ok(start) => drop(starts.insert(partition, start)),
                    Err(problem) => failure = format!("partition {partition}: {problem}"),
                }
            }
        };
        // The rest of the time is for the write.
        queues.base.with_timeout(self.time_left() * 3 / 4, collect).await;
        let name = image.topic(topic).map_or("", |topic| topic.name.as_str());
        let failure = (starts.len() < wanted).then(|| format!("topic {name}, {failure}"));
        (starts, failure)
    }

    async fn call_leader(
        &self,
        image: &ClusterState,
        partition: TopicPartition,
        since_ms: Option<i64>,
        isolation: Isolation,
    ) -> Result<Start, String> {
        let queues = self.queues;
        let leader = image.partition(partition).and_then(|record| record.leader).ok_or("it has no leader")?;
        if leader == queues.base.id {
            return queues
                .find_start(partition, since_ms, isolation)
                .await
                .map_err(|error| error.to_string());
        }
        let call = StateCall {
            group: self.group.into(),
            partition,
            kind: StateCallKind::FindStart { since_ms, isolation },
        };
        match queues.call_broker(leader, call).await.map_err(|error| error.to_string())? {
            StateReply::Found(start) => Ok(start),
            _ => Err("its leader returned no offset".into()),
        }
    }
}
