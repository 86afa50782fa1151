//! Queue administration: listing and describing queues, resetting their offsets and changing their settings.

use super::{
    Admin, call_error, check_code,
    groups::{GroupMember, member},
};
use crate::{AdminError, GroupError, connection::queues_client};
use cairn_proto::v1::{self, queue_starts_client::QueueStartsClient};
use std::collections::BTreeMap;

/// One queue, as returned by [`Admin::list_queues`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueSummary {
    /// The group name.
    pub name: String,
    /// `Empty` or `Stable`.
    pub state: String,
    /// The group epoch, which increases with every membership change.
    pub epoch: i32,
    /// The number of members.
    pub members: u32,
}

/// A queue with its members and the state of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueDescription {
    /// The queue's name and state.
    pub summary: QueueSummary,
    /// The id of the broker that coordinates the queue.
    pub coordinator: u32,
    /// The members, sorted by id. Several may have the same partition.
    pub members: Vec<GroupMember>,
    /// The partitions that have a start offset, sorted by topic and number.
    pub partitions: Vec<QueuePartition>,
    /// The topic that receives dead records.
    pub dead_letter_topic: Option<String>,
    /// The most deliveries of one record.
    pub delivery_limit: u32,
}

/// The durable state of one partition of a queue. Locks are not durable, so a record in its first delivery may count as waiting.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueuePartition {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// Every record before this offset is finished or dead.
    pub start_offset: i64,
    /// The high watermark, if the partition's leader responded.
    pub end_offset: Option<i64>,
    /// The records that await their first delivery, if the partition's leader responded.
    pub waiting: Option<u64>,
    /// The records that were delivered, but are not yet accepted or dead.
    pub unfinished: u64,
    /// The total of records that were rejected or reached the delivery limit.
    pub dead: u64,
    /// The records that are dead now. [`Admin::list_dead_jobs`] lists them, except for `unlisted_jobs`.
    pub dead_jobs: u64,
    /// Those of the dead jobs that a full list has left to their dead letters.
    pub unlisted_jobs: u64,
    /// Whether no job can have only its dead letter.
    pub letters_closed: bool,
    /// For [`DeadJobSelection::close_letters`](crate::DeadJobSelection::close_letters). `None` if the broker keeps no dead jobs.
    pub letters_version: Option<u64>,
    /// Whether the partition delivers no new records until dead jobs are redriven or discarded.
    pub dead_jobs_full: bool,
    /// The total of records that retention deleted before they were finished.
    pub lost: u64,
    /// The offset and the delivery count of the unfinished record with the most deliveries.
    pub most_delivered: Option<(i64, u32)>,
}

/// One setting of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueSetting {
    /// The name, such as `share.delivery.count.limit`.
    pub name: String,
    /// The value in force.
    pub value: String,
    /// Whether the queue does not set it.
    pub is_default: bool,
    /// A description of the setting, with its unit.
    pub documentation: String,
}

impl Admin {
    /// Lists all queues, sorted by name. [`list_groups`](Self::list_groups) omits them, and
    /// [`delete_group`](Self::delete_group) deletes one.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn list_queues(&self) -> Result<Vec<QueueSummary>, GroupError> {
        let lists = self.list_at_coordinators(|channel| async move {
            queues_client(channel).list_queues(v1::ListQueuesRequest {}).await
        });
        let queues = Box::pin(lists).await?.into_iter().flat_map(|list| list.queues);
        let by_name: BTreeMap<_, _> = queues.map(|queue| (queue.group.clone(), summary(queue))).collect();
        Ok(by_name.into_values().collect())
    }

    /// Returns a queue's members, and its waiting, unfinished and dead records.
    ///
    /// # Errors
    /// See [`GroupError`]. A consumer group gives [`Rejected`](GroupError::Rejected) with the code `GroupOfOtherKind`.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// for state in admin.describe_queue("workers").await?.partitions {
    ///     println!("{}/{}: {} unfinished, {} dead", state.topic, state.partition, state.unfinished, state.dead);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn describe_queue(&self, name: &str) -> Result<QueueDescription, GroupError> {
        let (coordinator, deadline) = self.coordinator(name);
        let call = coordinator.call(deadline, |channel| async move {
            queues_client(channel).describe_queue(v1::DescribeQueueRequest { group: name.to_owned() }).await
        });
        let response = Box::pin(call).await.map_err(|error| coordinator.queue_error(error))?;
        Ok(QueueDescription {
            summary: summary(response.summary.unwrap_or_default()),
            coordinator: response.coordinator,
            members: response.members.into_iter().map(member).collect(),
            partitions: response.partitions.into_iter().map(partition).collect(),
            dead_letter_topic: Some(response.dead_letter_topic).filter(|topic| !topic.is_empty()),
            delivery_limit: response.delivery_limit,
        })
    }

    /// Sets start offsets atomically, and forgets the acknowledgements and delivery counts of those partitions. Each entry is a
    /// topic, a partition and the next offset to deliver. The queue must have no members, and is created if it does not exist.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn reset_queue(
        &self,
        name: &str,
        offsets: impl IntoIterator<Item = (String, u32, i64)>,
    ) -> Result<(), GroupError> {
        let request = offsets_request(name, offsets);
        let (coordinator, deadline) = self.coordinator(name);
        let call = coordinator.call(deadline, |channel| {
            let request = request.clone();
            async move { queues_client(channel).reset_queue(request).await }
        });
        Box::pin(call).await.map(drop).map_err(|error| coordinator.queue_error(error))
    }

    /// Like [`reset_queue`](Self::reset_queue), but only for the topics that the queue does not read yet, so every worker may
    /// call it before it joins. The other partitions of such a topic start at their beginning.
    ///
    /// # Errors
    /// See [`GroupError`]. A broker of the first three releases gives [`Rejected`](GroupError::Rejected).
    pub async fn start_queue(
        &self,
        name: &str,
        offsets: impl IntoIterator<Item = (String, u32, i64)>,
    ) -> Result<(), GroupError> {
        let request = offsets_request(name, offsets);
        let (coordinator, deadline) = self.coordinator(name);
        let call = coordinator.call(deadline, |channel| {
            let request = request.clone();
            async move { QueueStartsClient::new(channel).start_queue(request).await }
        });
        Box::pin(call).await.map(drop).map_err(|error| coordinator.queue_error(error))
    }

    /// Returns a queue's settings, sorted by name. The queue need not exist.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn queue_settings(&self, name: &str) -> Result<Vec<QueueSetting>, AdminError> {
        let core = &self.handle.core;
        let call = core.request_any(true, |channel| async move {
            let request = v1::DescribeQueueSettingsRequest { group: name.to_owned() };
            queues_client(channel).describe_queue_settings(request).await
        });
        let reply = core.stop.run_until_cancelled(Box::pin(call)).await.ok_or(AdminError::Closed)?;
        let reply = reply.map_err(|error| call_error(&error))?;
        check_code("", reply.error, reply.message)?;
        let setting = |v1::QueueSetting { name, value, is_default, documentation }| QueueSetting {
            name,
            value,
            is_default,
            documentation,
        };
        Ok(reply.settings.into_iter().map(setting).collect())
    }

    /// Sets and resets a queue's settings atomically. The queue need not exist. For a new queue to skip the existing records, set
    /// `share.auto.offset.reset` to `latest` before its first member joins.
    ///
    /// # Errors
    /// See [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// let settings = [("share.auto.offset.reset", "latest"), ("share.delivery.count.limit", "10")];
    /// admin.alter_queue_settings("workers", &settings, &[]).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn alter_queue_settings(
        &self,
        name: &str,
        set: &[(&str, &str)],
        reset: &[&str],
    ) -> Result<(), AdminError> {
        let request = v1::AlterQueueSettingsRequest {
            group: name.to_owned(),
            set: set.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            reset: reset.iter().map(|name| (*name).to_owned()).collect(),
        };
        let call = self.request_with_quorum(false, |channel| {
            let request = request.clone();
            async move { queues_client(channel).alter_queue_settings(request).await }
        });
        let reply = call.await?;
        check_code("", reply.error, reply.message)
    }
}

fn offsets_request(
    name: &str,
    offsets: impl IntoIterator<Item = (String, u32, i64)>,
) -> v1::ResetQueueRequest {
    let entry = |(topic, partition, offset)| v1::QueueOffset { topic, partition, offset };
    v1::ResetQueueRequest { group: name.to_owned(), offsets: offsets.into_iter().map(entry).collect() }
}

fn summary(queue: v1::QueueSummary) -> QueueSummary {
    QueueSummary { name: queue.group, state: queue.state, epoch: queue.epoch, members: queue.members }
}

fn partition(entry: v1::QueuePartition) -> QueuePartition {
    QueuePartition {
        topic: entry.topic,
        partition: entry.partition,
        start_offset: entry.start_offset,
        end_offset: entry.end_offset,
        waiting: entry.waiting,
        unfinished: entry.unfinished,
        dead: entry.dead,
        dead_jobs: entry.dead_jobs,
        unlisted_jobs: entry.unlisted_jobs,
        letters_closed: entry.letters_closed,
        letters_version: entry.letters_version,
        dead_jobs_full: entry.dead_jobs_full,
        lost: entry.lost,
        most_delivered: entry.most_delivered_offset.map(|offset| (offset, entry.highest_delivery_count)),
    }
}
