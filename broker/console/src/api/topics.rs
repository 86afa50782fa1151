//! Lists, creates, describes, changes and deletes topics.

use super::{
    history::float,
    present,
    settings::{RecordDeletion, Setting, change_settings, plain_values},
    usage::Usage,
};
use crate::{
    body::JsonBody,
    caller::{Caller, MissingBroker},
    methods::{CREATE_TOPIC, DELETE_RECORDS, DELETE_TOPIC, DESCRIBE_TOPIC, GET_TOPIC_SHARES, LIST_TOPICS},
    paging::{ListQuery, Page, SortKey, sort, sorts_by},
    problem::{Problem, Result},
    reader::leader,
};
use axum::{
    Json,
    extract::{Path, Query},
    http::StatusCode,
    response::Response,
};
use cairn_proto::{
    internal_v1::{TopicShare, TopicSharesRequest},
    v1::{self, change_settings_request::Change},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use utoipa::{IntoParams, ToSchema};

/// For more topics than this, a request asks for all instead of naming them.
const NAMES_MAX: usize = 1000;
const SORT_KEYS: &[SortKey<TopicSummary>] = &[
    ("partitions", |topic| Some(topic.partitions.into())),
    ("size", |topic| topic.usage?.size_bytes.map(float)),
    ("rate", |topic| topic.usage?.records_per_second),
    ("retention", |topic| Some(topic.usage?.retention?.ms.map_or(f64::MAX, float))),
];

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct TopicsQuery {
    /// Whether to list internal topics. The default is true.
    pub(crate) internal: Option<bool>,
    /// Adds each topic's usage, which takes a request to every broker.
    pub(crate) usage: Option<bool>,
    /// `name` (the default), `partitions`, `size`, `rate` or `retention`. A leading `-` reverses the order.
    pub(crate) sort: Option<String>,
}

#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct TopicSummary {
    pub(crate) name: String,
    pub(crate) partitions: u32,
    pub(crate) replication_factor: u32,
    pub(crate) internal: bool,
    /// Partitions without a leader.
    pub(crate) offline_partitions: usize,
    /// Partitions with fewer in-sync replicas than the replication factor.
    pub(crate) under_replicated_partitions: usize,
    /// Partitions whose leader has corrupt or missing records.
    pub(crate) corrupt_partitions: usize,
    /// Present if the request asks for it or sorts by it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) usage: Option<Usage>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) replication_factor: u32,
    pub(crate) internal: bool,
    /// Empty without the permission describe-configs.
    pub(crate) settings: Vec<Setting>,
    pub(crate) partitions: Vec<Partition>,
    /// The leaders that did not report the offsets of their partitions.
    pub(crate) missing_brokers: Vec<MissingBroker>,
}

impl Topic {
    /// Counts the offsets that the partitions retain, if every leader has reported them.
    pub(crate) fn retained_offsets(&self) -> Option<i128> {
        let count =
            |partition: &Partition| Some(i128::from(partition.high_watermark? - partition.log_start_offset?));
        self.partitions.iter().map(count).sum()
    }
}

/// The offsets and the size are null if the leader did not report them.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Partition {
    pub(crate) partition: u32,
    pub(crate) leader: Option<u32>,
    /// The preferred leader is first.
    pub(crate) replicas: Vec<u32>,
    pub(crate) isr: Vec<u32>,
    pub(crate) log_start_offset: Option<i64>,
    pub(crate) high_watermark: Option<i64>,
    pub(crate) size_bytes: Option<u64>,
    /// Why the partition is degraded, and what to do.
    pub(crate) problems: Vec<String>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewTopic {
    name: String,
    /// The default is the broker's default-partitions.
    #[schema(minimum = 1)]
    partitions: Option<i32>,
    /// The default is the broker's default-replication-factor.
    #[schema(minimum = 1)]
    replication_factor: Option<i32>,
    #[serde(default)]
    settings: HashMap<String, String>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TopicChange {
    /// The new total. It can only grow.
    #[schema(minimum = 1)]
    partitions: Option<i32>,
    #[serde(default)]
    set: HashMap<String, String>,
    /// Settings that return to their defaults.
    #[serde(default)]
    reset: Vec<String>,
    /// Allows the change to delete records.
    #[serde(default)]
    allow_data_loss: bool,
    /// Checks the change and counts the records that it would delete, but changes nothing.
    #[serde(default)]
    dry_run: bool,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteRecordsQuery {
    /// The first offset to keep, or -1 to delete all committed records.
    before: i64,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct DeletedRecords {
    log_start_offset: i64,
}

impl From<v1::PartitionDescription> for Partition {
    fn from(described: v1::PartitionDescription) -> Self {
        let v1::PartitionDescription { partition, replicas, isr, problems, .. } = described;
        let leader = present(described.leader);
        Self {
            partition,
            leader,
            replicas,
            isr,
            log_start_offset: None,
            high_watermark: None,
            size_bytes: None,
            problems,
        }
    }
}

/// Rejects a count that the gRPC service would take for "the default".
fn count(name: &str, given: Option<i32>) -> Result<i32> {
    match given {
        Some(..=0) => Err(Problem::invalid(format!("{name} must be at least 1"))),
        given => Ok(given.unwrap_or(0)),
    }
}

impl Caller {
    fn count_faults(&self, topic: TopicSummary) -> TopicSummary {
        let routes = self.backend.routing(&topic.name).ok().flatten().unwrap_or_default().partitions;
        let is_short = |route: &&v1::PartitionRouting| route.isr.len() < topic.replication_factor as usize;
        TopicSummary {
            offline_partitions: routes.iter().filter(|route| route.leader < 0).count(),
            under_replicated_partitions: routes.iter().filter(is_short).count(),
            corrupt_partitions: self.backend.corrupt_leaders(&topic.name),
            ..topic
        }
    }

    /// Sets the usage of each topic, and returns the brokers that did not report.
    pub(crate) async fn measure_topics(&self, topics: &mut [TopicSummary]) -> Result<Vec<MissingBroker>> {
        let names = match topics.len() {
            0 => return Ok(Vec::new()),
            1..=NAMES_MAX => topics.iter().map(|topic| topic.name.clone()).collect(),
            _ => Vec::new(),
        };
        let gathered =
            self.call_all(GET_TOPIC_SHARES, TopicSharesRequest { topics: names, broker: None }).await?;
        let mut shares: HashMap<String, Vec<TopicShare>> = HashMap::new();
        for share in gathered.responses.into_iter().flat_map(|(_, response)| response.topics) {
            shares.entry(share.name.clone()).or_default().push(share);
        }
        for topic in topics {
            topic.usage = Some(Usage::sum(&shares.remove(&topic.name).unwrap_or_default(), topic.partitions));
        }
        Ok(gathered.missing)
    }

    /// Lists the topics that the caller may describe by name, without their faults and usage.
    pub(crate) async fn all_topics(&self) -> Result<Vec<TopicSummary>> {
        let mut topics: Vec<TopicSummary> = Vec::new();
        loop {
            let after = topics.last().map(|topic| topic.name.clone()).unwrap_or_default();
            let listed = self.call(LIST_TOPICS, v1::ListTopicsRequest { after, limit: u32::MAX }).await?;
            for v1::TopicSummary { name, partitions, replication_factor, internal, .. } in listed.topics {
                topics.push(TopicSummary {
                    name,
                    partitions,
                    replication_factor,
                    internal,
                    ..Default::default()
                });
            }
            if !listed.more {
                return Ok(topics);
            }
        }
    }
}

/// List topics
#[utoipa::path(get, path = "/topics", params(ListQuery, TopicsQuery),
    responses((status = 200, description = "The topics that the caller may describe.", body = Page<TopicSummary>)))]
pub(super) async fn list_topics(
    caller: Caller,
    Query(list): Query<ListQuery>,
    Query(query): Query<TopicsQuery>,
) -> Result<Json<Page<TopicSummary>>> {
    let topics = caller.all_topics().await?;
    select_topics(&caller, topics, list, query).await.map(Json)
}

/// Filters, measures, sorts and pages topics.
pub(crate) async fn select_topics(
    caller: &Caller,
    mut topics: Vec<TopicSummary>,
    list: ListQuery,
    query: TopicsQuery,
) -> Result<Page<TopicSummary>> {
    let order = query.sort.as_deref();
    topics.retain(|topic| !topic.internal || query.internal != Some(false));
    let measures_all = sorts_by(order, &["size", "rate", "retention"]);
    let missing = if measures_all { caller.measure_topics(&mut topics).await? } else { Vec::new() };
    sort(&mut topics, order, SORT_KEYS)?;
    let mut page = list.page(topics, |topic| topic.name.clone())?.missing(missing);
    if !measures_all && query.usage == Some(true) {
        page.missing_brokers = caller.measure_topics(&mut page.items).await?;
    }
    Ok(page.map(|topic| caller.count_faults(topic)))
}

/// Create a topic
#[utoipa::path(post, path = "/topics", request_body = NewTopic,
    responses((status = 201, description = "The topic was created.", body = TopicSummary)))]
pub(super) async fn create_topic(
    caller: Caller,
    JsonBody(new, _memory): JsonBody<NewTopic>,
) -> Result<(StatusCode, Json<TopicSummary>)> {
    let request = v1::CreateTopicRequest {
        name: new.name.clone(),
        partitions: count("partitions", new.partitions)?,
        replication_factor: count("replication_factor", new.replication_factor)?,
        configs: plain_values(new.settings)?,
        validate_only: false,
    };
    let v1::CreateTopicResponse { partitions, replication_factor, .. } =
        caller.call(CREATE_TOPIC, request).await?;
    let created = TopicSummary { name: new.name, partitions, replication_factor, ..Default::default() };
    Ok((StatusCode::CREATED, Json(caller.count_faults(created))))
}

/// Describe a topic
#[utoipa::path(get, path = "/topics/{topic}",
    responses((status = 200, description = "The topic's settings and partitions.", body = Topic)))]
pub(crate) async fn describe_topic(caller: Caller, Path(name): Path<String>) -> Result<Json<Topic>> {
    let request = v1::DescribeTopicRequest { name };
    let described = caller.call(DESCRIBE_TOPIC, request.clone()).await?;
    let summary = described.topic.unwrap_or_default();
    let mut partitions: Vec<Partition> = described.partitions.into_iter().map(Into::into).collect();
    let leaders: BTreeSet<u32> = partitions.iter().filter_map(|partition| partition.leader).collect();
    let gathered =
        caller.gather(DESCRIBE_TOPIC, leaders.into_iter().map(|id| (id, request.clone())).collect()).await?;
    for (broker, response) in gathered.responses {
        for (partition, reported) in partitions.iter_mut().zip(response.partitions) {
            if partition.leader == Some(broker) && reported.high_watermark >= 0 {
                partition.log_start_offset = Some(reported.log_start_offset);
                partition.high_watermark = Some(reported.high_watermark);
                partition.size_bytes = Some(reported.size_bytes);
                partition.problems = reported.problems;
            }
        }
    }
    Ok(Json(Topic {
        name: summary.name,
        replication_factor: summary.replication_factor,
        internal: summary.internal,
        settings: described.configs.into_iter().map(Into::into).collect(),
        partitions,
        missing_brokers: gathered.missing,
    }))
}

/// Add partitions or change settings
#[utoipa::path(patch, path = "/topics/{topic}", request_body = TopicChange,
    responses(
        (status = 200, description = "What a dry run would delete.", body = Vec<RecordDeletion>),
        (status = 204, description = "All of the changes were made. The header `cairn-note` counts any records that they delete.")))]
pub(super) async fn alter_topic(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(change, _memory): JsonBody<TopicChange>,
) -> Result<Response> {
    let TopicChange { partitions, set, reset, allow_data_loss, dry_run } = change;
    let partitions = count("partitions", partitions)?;
    let request = v1::AlterTopicRequest { name, partitions, set: plain_values(set)?, reset };
    change_settings(&caller, Change::Topic(request), allow_data_loss, dry_run).await
}

/// Delete a topic and its records
#[utoipa::path(delete, path = "/topics/{topic}", responses((status = 204, description = "The topic was deleted.")))]
pub(super) async fn delete_topic(caller: Caller, Path(name): Path<String>) -> Result<StatusCode> {
    caller.call(DELETE_TOPIC, v1::DeleteTopicRequest { name }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Delete a partition's oldest records
#[utoipa::path(delete, path = "/topics/{topic}/partitions/{partition}/records", params(DeleteRecordsQuery),
    responses((status = 200, description = "The records were deleted.", body = DeletedRecords)))]
pub(super) async fn delete_records(
    caller: Caller,
    Path((name, partition)): Path<(String, u32)>,
    Query(query): Query<DeleteRecordsQuery>,
) -> Result<Json<DeletedRecords>> {
    let leader = leader(&caller.routing(&name).await?, partition)?;
    let request = v1::DeleteRecordsRequest { name, partition, before_offset: query.before };
    let log_start_offset = caller.call_at(leader, DELETE_RECORDS, request).await?.log_start_offset;
    Ok(Json(DeletedRecords { log_start_offset }))
}
