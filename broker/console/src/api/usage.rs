//! The size, traffic and retention of topics: summed over all brokers, or as one broker's share.

use super::history::float;
use crate::{
    caller::Caller,
    methods::GET_TOPIC_SHARES,
    paging::{ListQuery, Page, SortKey, sort},
    problem::Result,
};
use axum::{
    Json,
    extract::{Path, Query},
};
use cairn_proto::internal_v1::{TopicMeasurement, TopicRetention, TopicShare, TopicSharesRequest};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use utoipa::{IntoParams, ToSchema};

const SORT_KEYS: &[SortKey<BrokerTopic>] = &[
    ("leaders", |topic| Some(topic.leaders.into())),
    ("replicas", |topic| Some(topic.replicas.into())),
    ("size", |topic| topic.size_bytes.map(float)),
    ("rate", |topic| topic.records_per_second),
];

/// The size and the rates are null unless the leader of every partition reported.
#[derive(Clone, Copy, Debug, Default, Serialize, ToSchema)]
pub(crate) struct Usage {
    /// The size of one replica of each partition.
    pub(crate) size_bytes: Option<u64>,
    /// Produced during the last 30 to 45 seconds.
    pub(crate) records_per_second: Option<f64>,
    pub(crate) bytes_per_second: Option<f64>,
    /// Null without the permission describe-configs.
    pub(crate) retention: Option<Retention>,
}

#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub(crate) struct Retention {
    /// Null if unlimited.
    pub(crate) ms: Option<u64>,
    /// Per partition. Null if unlimited.
    pub(crate) bytes: Option<u64>,
    pub(crate) compacted: bool,
}

/// A broker's share of a topic. The size and the rate are null if the broker did not report them.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct BrokerTopic {
    pub(crate) name: String,
    pub(crate) leaders: u32,
    pub(crate) replicas: u32,
    pub(crate) out_of_sync_replicas: u32,
    pub(crate) size_bytes: Option<u64>,
    /// Produced to this broker during the last 30 to 45 seconds.
    pub(crate) records_per_second: Option<f64>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct BrokerTopicsQuery {
    /// `name` (the default), `leaders`, `replicas`, `size` or `rate`. A leading `-` reverses the order.
    pub(crate) sort: Option<String>,
}

impl Usage {
    pub(super) fn sum(shares: &[TopicShare], partitions: u32) -> Self {
        let leaders: u32 =
            shares.iter().filter(|share| share.measured.is_some()).map(|share| share.leaders).sum();
        let parts = (leaders == partitions).then(|| shares.iter().filter_map(|share| share.measured));
        let rate = |field: fn(TopicMeasurement) -> f64| parts.clone().map(|parts| parts.map(field).sum());
        let retention = shares.iter().find_map(|share| share.retention);
        Self {
            records_per_second: rate(|part| part.records_per_second),
            bytes_per_second: rate(|part| part.bytes_per_second),
            size_bytes: parts.map(|parts| parts.map(|part| part.leader_bytes).sum()),
            retention: retention.map(|TopicRetention { ms, bytes, compacted }| Retention {
                ms,
                bytes,
                compacted,
            }),
        }
    }
}

/// List the topics that have a replica on a broker
#[utoipa::path(get, path = "/brokers/{broker}/topics", params(ListQuery, BrokerTopicsQuery),
    responses((status = 200, description = "The topics that the caller may describe.", body = Page<BrokerTopic>)))]
pub(crate) async fn list_broker_topics(
    caller: Caller,
    Path(id): Path<u32>,
    Query(list): Query<ListQuery>,
    Query(query): Query<BrokerTopicsQuery>,
) -> Result<Json<Page<BrokerTopic>>> {
    caller.status().await?;
    caller.require_broker(id)?;
    // The broker may be down or have old metadata, so only the measurements are its own.
    let request = TopicSharesRequest { topics: Vec::new(), broker: Some(id) };
    let (placed, own) = tokio::try_join!(
        caller.call(GET_TOPIC_SHARES, request.clone()),
        caller.gather(GET_TOPIC_SHARES, vec![(id, request)])
    )?;
    let reported = own.responses.into_iter().flat_map(|(_, response)| response.topics);
    let measured: HashMap<_, _> = reported.filter_map(|share| Some((share.name, share.measured?))).collect();
    let topic = |share: TopicShare| BrokerTopic {
        size_bytes: measured.get(&share.name).map(|part| part.replica_bytes),
        records_per_second: measured.get(&share.name).map(|part| part.records_per_second),
        name: share.name,
        leaders: share.leaders,
        replicas: share.replicas,
        out_of_sync_replicas: share.out_of_sync,
    };
    let mut topics: Vec<_> =
        placed.topics.into_iter().filter(|share| share.replicas > 0).map(topic).collect();
    sort(&mut topics, query.sort.as_deref(), SORT_KEYS)?;
    Ok(Json(list.page(topics, |topic| topic.name.clone())?.missing(own.missing)))
}
