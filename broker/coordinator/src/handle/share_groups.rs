//! The coordinator's API for share groups.

use super::{Coordinator, await_all, await_response};
use crate::{
    CoordinatorError,
    batch::WRITE_BYTES_MAX,
    blocking::run_sized,
    groups::GroupSummary,
    shard::{ResponseReceiver, Shard, ShardState},
    share::{
        Catalog, ShareError, ShareGroupDescription, ShareHeartbeat, ShareUpdate, ShareWrite, Start,
        StateCall, StateCallKind, StateError, StateReply,
    },
};
use cairn_base::{
    budget::Client,
    ids::{Offset, PartitionIndex, TopicId, TopicPartition},
};
use cairn_metadata::{ClusterState, Topic, group_config::ShareSettings};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A request that the state machine has accepted.
struct Submitted<T> {
    shard: Arc<Shard>,
    /// The response, which is valid once all writes are durable.
    response: T,
    writes: Vec<ResponseReceiver<()>>,
}

impl<T> Submitted<T> {
    async fn durable(self) -> Result<T, CoordinatorError> {
        await_all(self.writes).await.map(|()| self.response)
    }
}

impl Coordinator {
    /// Handles a share group member's heartbeat. Returns once the member's state is durable.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn share_heartbeat(
        &self,
        client: &Client,
        group: &str,
        heartbeat: ShareHeartbeat,
    ) -> Result<ShareUpdate, CoordinatorError> {
        let submitted = self.submit_share::<_, CoordinatorError>(group, |state, image| {
            let settings = image.share_settings(group);
            let now = self.context.host.clock.now();
            let lookup = |name: &str| readable_topic(image, &settings, name);
            let catalog = Catalog { index: image.index, lookup: &lookup, settings: &settings };
            if !state.shares.topics_to_start(group, &heartbeat, &catalog)?.is_empty() {
                return Err(not_started());
            }
            if heartbeat.epoch == ShareHeartbeat::JOIN {
                let growth = state.shares.join_growth(group, &heartbeat.member_id);
                state.share_charges.reserve(client, group, growth)?;
            }
            let (update, write) = state.shares.heartbeat(group, &heartbeat, &catalog, now)?;
            // The subscribed topics change only with the group's epoch, which is written.
            let started = write.is_some().then(|| state.shares.start_subscribed(group));
            Ok((update, write.into_iter().chain(started.flatten()).collect()))
        });
        submitted?.durable().await
    }

    /// Returns the topics in which the group needs a start before [`Self::share_heartbeat`] accepts this heartbeat.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn share_topics_to_start(
        &self,
        group: &str,
        heartbeat: &ShareHeartbeat,
    ) -> Result<Vec<TopicId>, CoordinatorError> {
        self.read_share(group, |state, image| {
            let settings = image.share_settings(group);
            let lookup = |name: &str| readable_topic(image, &settings, name);
            let catalog = Catalog { index: image.index, lookup: &lookup, settings: &settings };
            state.shares.topics_to_start(group, heartbeat, &catalog)
        })?
    }

    /// Returns the partitions whose start the group's settings must choose. Returns `None` if the group needs no start in
    /// this topic: it has one, or cannot read the topic.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn share_partitions_to_start(
        &self,
        group: &str,
        topic: TopicId,
    ) -> Result<Option<Vec<PartitionIndex>>, CoordinatorError> {
        self.read_share(group, |state, image| {
            if state.shares.is_started(group, topic) {
                return None;
            }
            let name = &image.topic(topic)?.name;
            let (_, count) = readable_topic(image, &image.share_settings(group), name)?;
            Some(state.shares.partitions_to_start(group, topic, name, count))
        })
    }

    /// Stores the group's starts in those of a topic's partitions that have none, unless it reads the topic already. With
    /// `is_complete`, all other partitions start at their beginning. Creates the group if it does not exist. Returns once
    /// the starts are durable.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn start_share_topic(
        &self,
        client: &Client,
        group: &str,
        topic: TopicId,
        starts: &BTreeMap<PartitionIndex, Start>,
        is_complete: bool,
    ) -> Result<(), CoordinatorError> {
        if group.len().saturating_mul(starts.len()) > WRITE_BYTES_MAX {
            return Err(CoordinatorError::TooLarge);
        }
        let submitted = self.submit_share::<_, CoordinatorError>(group, |state, image| {
            let unknown =
                || CoordinatorError::NotAvailable("it does not know the topic or a partition".into());
            let found = image.topic(topic).ok_or_else(unknown)?;
            let settings = image.share_settings(group);
            check_readable(found, &settings)?;
            for (partition, start) in starts {
                found.partition(*partition).ok_or_else(unknown)?;
                check_start(found, &settings, start.offset)?;
            }
            let partitions = starts.keys().map(|&partition| TopicPartition { topic, partition });
            state.share_charges.reserve(client, group, state.shares.start_growth(group, partitions))?;
            Ok(((), Vec::from_iter(state.shares.start(group, topic, &found.name, starts, is_complete)?)))
        });
        submitted?.durable().await
    }

    /// Submits the call of a partition's leader. The group has received it when this returns; the returned future yields
    /// the response.
    ///
    /// # Errors
    /// See [`StateError`].
    pub fn share_state(
        &self,
        call: StateCall,
    ) -> impl Future<Output = Result<StateReply, StateError>> + Send + use<> {
        let StateCall { group, partition, kind } = call;
        let submitted = self.submit_share::<_, StateError>(&group, |state, image| match kind {
            StateCallKind::Open { leader_epoch, start } => {
                let missing =
                    || StateError::Unavailable("the coordinator does not know the partition".into());
                let topic = topic_of(image, partition).ok_or_else(missing)?;
                check_start(topic, &image.share_settings(&group), start).map_err(CoordinatorError::from)?;
                if !state.shares.is_started(&group, topic.id) {
                    return Err(not_started().into());
                }
                let token = state.tokens.next();
                let (opened, write) = state.shares.open(&group, partition, leader_epoch, start, token)?;
                Ok((StateReply::Opened(opened), vec![write]))
            }
            StateCallKind::Write { token, sequence, snapshot } => {
                let write = state.shares.write(&group, partition, token, sequence, snapshot)?;
                Ok((StateReply::Written, Vec::from_iter(write)))
            }
            StateCallKind::Update(update) => {
                Ok((StateReply::Written, vec![state.shares.update(&group, partition, update)?]))
            }
            StateCallKind::FindStart { .. } | StateCallKind::Resolve(_) => {
                Err(StateError::Rejected("only a partition's leader serves this call".into()))
            }
        });
        let coordinator = self.clone();
        async move {
            let Submitted { shard, response, mut writes } = submitted?;
            match writes.pop() {
                Some(write) => await_response(write).await?,
                // A successor may have voided the token.
                None => coordinator.prove_shard(&shard).await?,
            }
            Ok(response)
        }
    }

    /// Sets the start offsets of an empty share group, and creates it if it does not exist. The offsets change together, and
    /// are durable when this returns.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn reset_share_offsets(
        &self,
        client: &Client,
        group: &str,
        offsets: BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), CoordinatorError> {
        if group.len().saturating_mul(offsets.len()) > WRITE_BYTES_MAX {
            return Err(CoordinatorError::TooLarge);
        }
        let submitted = self.submit_share::<_, CoordinatorError>(group, |state, image| {
            let settings = image.share_settings(group);
            for (partition, start) in &offsets {
                let missing = || ShareError::Invalid(format!("there is no partition {partition}"));
                check_start(topic_of(image, *partition).ok_or_else(missing)?, &settings, *start)?;
            }
            state.share_charges.reserve(
                client,
                group,
                state.shares.start_growth(group, offsets.keys().copied()),
            )?;
            let started = topics_started_by_reset(image, &offsets);
            let write = (!offsets.is_empty()).then(|| state.shares.reset(group, &offsets, &started));
            Ok(((), Vec::from_iter(write.transpose()?)))
        });
        submitted?.durable().await
    }

    /// Deletes an empty share group's state in these topics. Returns the topics that had state.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn delete_share_offsets(
        &self,
        group: &str,
        topics: BTreeSet<TopicId>,
    ) -> Result<BTreeSet<TopicId>, CoordinatorError> {
        self.submit_share(group, |state, _| state.shares.delete_topics(group, &topics))?.durable().await
    }

    /// Describes a share group. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn describe_share_group(
        &self,
        group: &str,
    ) -> Result<Option<ShareGroupDescription>, CoordinatorError> {
        self.read_share(group, |state, image| {
            let settings = image.share_settings(group);
            let lookup = |name: &str| readable_topic(image, &settings, name);
            run_sized(state.memory_bytes(group), || state.shares.describe(group, &lookup))
        })
    }

    /// Summarizes a share group. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn share_summary(&self, group: &str) -> Result<Option<GroupSummary>, CoordinatorError> {
        self.read_share(group, |state, _| state.shares.summary(group))
    }

    /// Returns whether a share group of this name exists.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn is_share_group(&self, group: &str) -> Result<bool, CoordinatorError> {
        let shard = self.shard(group)?;
        let state = shard.state.lock();
        state.check_loaded()?;
        Ok(state.shares.contains(group))
    }

    fn read_share<T>(
        &self,
        group: &str,
        read: impl FnOnce(&ShardState, &ClusterState) -> T,
    ) -> Result<T, CoordinatorError> {
        let read = |state: &mut ShardState, image: &ClusterState| Ok((read(state, image), Vec::new()));
        self.submit_share(group, read).map(|submitted| submitted.response)
    }

    /// Runs `update` under the shard's lock, unless the name belongs to a consumer group, and submits its writes.
    fn submit_share<T, E: From<CoordinatorError>>(
        &self,
        group: &str,
        update: impl FnOnce(&mut ShardState, &ClusterState) -> Result<(T, Vec<ShareWrite>), E>,
    ) -> Result<Submitted<T>, E> {
        let shard = self.named_shard(group)?;
        let context = &self.context;
        let mut state = shard.state.lock();
        state.check_loaded()?;
        // Read under the lock, so that a group never sees an older image after a newer one.
        let image = Arc::clone(&context.host.images.borrow());
        if state.is_consumer_group(group) {
            return Err(CoordinatorError::from(ShareError::IsConsumerGroup).into());
        }
        let before = state.shares.next_deadline();
        let updated = update(&mut state, &image);
        state.update_charge(group);
        let (response, writes) = updated?;
        let writes = shard.write_shares(context, writes);
        context.wake_if_earlier(before, state.shares.next_deadline());
        drop(state);
        Ok(Submitted { shard, response, writes })
    }
}

fn not_started() -> CoordinatorError {
    CoordinatorError::NotAvailable("the queue's start in a topic is not stored yet".into())
}

/// Returns the topics of which a reset names every partition.
fn topics_started_by_reset(image: &ClusterState, offsets: &BTreeMap<TopicPartition, Offset>) -> Vec<TopicId> {
    let mut counts: BTreeMap<TopicId, usize> = BTreeMap::new();
    for partition in offsets.keys() {
        *counts.entry(partition.topic).or_default() += 1;
    }
    counts.retain(|id, count| image.topic(*id).is_some_and(|topic| topic.partitions.len() == *count));
    counts.into_keys().collect()
}

fn topic_of(image: &ClusterState, partition: TopicPartition) -> Option<&Topic> {
    let topic: &Topic = image.topic(partition.topic)?;
    topic.partition(partition.partition).map(|_| topic)
}

/// Returns the id and partition count of a topic that the group may read.
fn readable_topic(image: &ClusterState, settings: &ShareSettings, name: &str) -> Option<(TopicId, u32)> {
    let topic = image.topic_by_name(name).filter(|topic| check_readable(topic, settings).is_ok())?;
    Some((topic.id, u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX)))
}

fn check_readable(topic: &Topic, settings: &ShareSettings) -> Result<(), ShareError> {
    if topic.internal {
        return Err(ShareError::Invalid(format!("a queue cannot read the internal topic {:?}", topic.name)));
    }
    if settings.dead_letter_topic.as_ref() == Some(&topic.name) {
        return Err(ShareError::reads_dead_letters(&topic.name));
    }
    Ok(())
}

fn check_start(topic: &Topic, settings: &ShareSettings, start: Offset) -> Result<(), ShareError> {
    if start < Offset::ZERO {
        return Err(ShareError::Invalid(format!("a start offset must not be negative, got {start}")));
    }
    check_readable(topic, settings)
}
