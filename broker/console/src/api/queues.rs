//! Lists, describes, configures and deletes queues.

use super::{
    groups::{DeleteGroupQuery, Member},
    non_empty,
    settings::plain_values,
};
use crate::{
    Need,
    body::JsonBody,
    caller::Caller,
    methods::{
        ALTER_QUEUE_SETTINGS, DELETE_GROUP, DESCRIBE_QUEUE, DESCRIBE_QUEUE_SETTINGS, LIST_QUEUES,
        LIST_TOPIC_GROUPS,
    },
    paging::{ListQuery, Page},
    problem::Result,
};
use axum::{
    Json,
    extract::{Path, Query},
    http::StatusCode,
};
use cairn_access::Operation;
use cairn_proto::{internal_v1 as internal, v1};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use utoipa::{IntoParams, ToSchema};

/// A list describes this many queues at a time.
const CONCURRENT_CALLS_MAX: usize = 50;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct QueuesQuery {
    /// Only the queues that have a start offset in this topic, with their records in it.
    pub(crate) topic: Option<String>,
}

/// Records by state, in the topics that the caller may describe.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub(crate) struct RecordCounts {
    /// Not delivered yet, or possibly in their first delivery. Null if a partition's leader did not respond.
    pub(crate) waiting: Option<u64>,
    /// Delivered, but not yet accepted or dead.
    pub(crate) unfinished: u64,
    /// Rejected or at the delivery limit, in total.
    pub(crate) dead: u64,
    /// Dead now: neither redriven nor discarded.
    pub(crate) dead_jobs: u64,
    /// Deleted by retention before they were finished, in total.
    pub(crate) lost: u64,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct QueueSummary {
    pub(crate) name: String,
    pub(crate) members: u32,
    pub(crate) coordinator: u32,
    /// Null if the coordinator did not describe the queue.
    pub(crate) records: Option<RecordCounts>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Queue {
    pub(crate) name: String,
    pub(crate) coordinator: u32,
    pub(crate) delivery_limit: u32,
    pub(crate) dead_letter_topic: Option<String>,
    pub(crate) records: RecordCounts,
    pub(crate) members: Vec<Member>,
    /// Those that have a start offset.
    pub(crate) partitions: Vec<QueuePartition>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct QueuePartition {
    pub(crate) topic: String,
    pub(crate) partition: u32,
    /// Every record before it is finished or dead.
    pub(crate) start_offset: i64,
    /// Null if the partition's leader did not respond.
    pub(crate) end_offset: Option<i64>,
    pub(crate) records: RecordCounts,
    /// The partition delivers no new records until dead jobs are redriven or discarded.
    pub(crate) dead_jobs_full: bool,
    /// Among the unfinished records.
    pub(crate) highest_delivery_count: u32,
    /// A record with that count.
    pub(crate) most_delivered_offset: Option<i64>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct QueueSetting {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) is_default: bool,
    pub(crate) documentation: String,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct QueueSettingsChange {
    /// Durations may have units, such as `5m`.
    set: HashMap<String, String>,
    /// The settings that return to their defaults.
    reset: Vec<String>,
}

impl RecordCounts {
    fn sum<'a>(partitions: impl IntoIterator<Item = &'a v1::QueuePartition>) -> Self {
        let add = |sum: Self, partition: &v1::QueuePartition| Self {
            waiting: sum.waiting.zip(partition.waiting).map(|(sum, waiting)| sum.saturating_add(waiting)),
            unfinished: sum.unfinished.saturating_add(partition.unfinished),
            dead: sum.dead.saturating_add(partition.dead),
            dead_jobs: sum.dead_jobs.saturating_add(partition.dead_jobs),
            lost: sum.lost.saturating_add(partition.lost),
        };
        partitions
            .into_iter()
            .fold(Self { waiting: Some(0), unfinished: 0, dead: 0, dead_jobs: 0, lost: 0 }, add)
    }
}

impl Caller {
    pub(super) async fn describe_queue(&self, group: &str) -> Result<v1::DescribeQueueResponse> {
        self.require_groups()?;
        self.call_coordinator(group, DESCRIBE_QUEUE, v1::DescribeQueueRequest { group: group.into() }).await
    }

    /// Sets the records of each queue, in one topic or in all.
    async fn count_records(&self, queues: &mut [QueueSummary], topic: Option<&str>) -> Result<()> {
        let request = |queue: &QueueSummary| {
            (queue.coordinator, v1::DescribeQueueRequest { group: queue.name.clone() })
        };
        // Describe on the cluster reveals the names of all queues, but not their records.
        let allowed = queues.iter().filter(|queue| self.may(Need::group(Operation::Describe, &queue.name)));
        let requests = allowed.map(request).collect();
        for (_, described) in self.gather(DESCRIBE_QUEUE, requests).await?.responses {
            let name = described.summary.unwrap_or_default().group;
            if let Some(queue) = queues.iter_mut().find(|queue| queue.name == name) {
                let chosen = described
                    .partitions
                    .iter()
                    .filter(|found| topic.is_none_or(|topic| topic == found.topic));
                queue.records = Some(RecordCounts::sum(chosen));
            }
        }
        Ok(())
    }
}

/// List queues
#[utoipa::path(get, path = "/queues", params(ListQuery, QueuesQuery),
    responses((status = 200, description = "The queues that the caller may describe.", body = Page<QueueSummary>)))]
pub(crate) async fn list_queues(
    caller: Caller,
    Query(list): Query<ListQuery>,
    Query(QueuesQuery { topic }): Query<QueuesQuery>,
) -> Result<Json<Page<QueueSummary>>> {
    let mut listed = caller.call_all(LIST_QUEUES, v1::ListQueuesRequest {}).await?;
    let mut queues = Vec::new();
    for (coordinator, response) in listed.responses {
        for v1::QueueSummary { group, members, .. } in response.queues {
            queues.push(QueueSummary { name: group, members, coordinator, records: None });
        }
    }
    if let Some(topic) = &topic {
        caller.routing(topic).await?;
        let readers =
            caller.call_all(LIST_TOPIC_GROUPS, internal::TopicGroupsRequest { topic: topic.clone() }).await?;
        let names: BTreeSet<String> =
            readers.responses.into_iter().flat_map(|(_, found)| found.groups).collect();
        queues.retain(|queue| names.contains(&queue.name));
        listed.missing.extend(readers.missing);
    }
    queues.sort_by(|left, right| left.name.cmp(&right.name));
    queues.dedup_by(|left, right| left.name == right.name);
    let mut page = list.page(queues, |queue| queue.name.clone())?;
    for queues in page.items.chunks_mut(CONCURRENT_CALLS_MAX) {
        caller.count_records(queues, topic.as_deref()).await?;
    }
    Ok(Json(page.missing(listed.missing)))
}

/// Describe a queue's records and members
#[utoipa::path(get, path = "/queues/{queue}", responses((status = 200, description = "The queue.", body = Queue)))]
pub(crate) async fn describe_queue(caller: Caller, Path(name): Path<String>) -> Result<Json<Queue>> {
    let described = caller.describe_queue(&name).await?;
    let partition = |found: v1::QueuePartition| QueuePartition {
        records: RecordCounts::sum([&found]),
        topic: found.topic,
        partition: found.partition,
        start_offset: found.start_offset,
        end_offset: found.end_offset,
        dead_jobs_full: found.dead_jobs_full,
        highest_delivery_count: found.highest_delivery_count,
        most_delivered_offset: found.most_delivered_offset,
    };
    Ok(Json(Queue {
        name,
        coordinator: described.coordinator,
        delivery_limit: described.delivery_limit,
        dead_letter_topic: non_empty(described.dead_letter_topic),
        records: RecordCounts::sum(&described.partitions),
        members: described.members.into_iter().map(Into::into).collect(),
        partitions: described.partitions.into_iter().map(partition).collect(),
    }))
}

/// Delete a queue that has no members
#[utoipa::path(delete, path = "/queues/{queue}", params(DeleteGroupQuery),
    responses((status = 204, description = "The queue, its delivery state and its dead jobs were deleted. Its topics remain.")))]
pub(super) async fn delete_queue(
    caller: Caller,
    Path(group): Path<String>,
    Query(query): Query<DeleteGroupQuery>,
) -> Result<StatusCode> {
    // This rejects a consumer group, which the next call would delete too.
    caller.describe_queue(&group).await?;
    caller.call_coordinator(&group, DELETE_GROUP, query.request(&group)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// List a queue's settings
///
/// The queue need not exist.
#[utoipa::path(get, path = "/queues/{queue}/settings",
    responses((status = 200, description = "Every setting.", body = Vec<QueueSetting>)))]
pub(crate) async fn list_queue_settings(
    caller: Caller,
    Path(group): Path<String>,
) -> Result<Json<Vec<QueueSetting>>> {
    let setting = |v1::QueueSetting { name, value, is_default, documentation, .. }| QueueSetting {
        name,
        value,
        is_default,
        documentation,
    };
    let described = caller.call(DESCRIBE_QUEUE_SETTINGS, v1::DescribeQueueSettingsRequest { group }).await?;
    Ok(Json(described.settings.into_iter().map(setting).collect()))
}

/// Change a queue's settings
///
/// The queue need not exist.
#[utoipa::path(patch, path = "/queues/{queue}/settings", request_body = QueueSettingsChange,
    responses((status = 204, description = "All of the changes were made.")))]
pub(super) async fn alter_queue_settings(
    caller: Caller,
    Path(group): Path<String>,
    JsonBody(QueueSettingsChange { set, reset }, _memory): JsonBody<QueueSettingsChange>,
) -> Result<StatusCode> {
    caller
        .call(ALTER_QUEUE_SETTINGS, v1::AlterQueueSettingsRequest { group, set: plain_values(set)?, reset })
        .await?;
    Ok(StatusCode::NO_CONTENT)
}
