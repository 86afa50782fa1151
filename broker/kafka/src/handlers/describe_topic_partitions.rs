//! `DescribeTopicPartitions`: returns partitions in pages, sorted by topic name and partition index. Each page ends
//! with a cursor to the next.

use super::{
    Call,
    metadata::{broker_ids, offline, topic_operations},
};
use crate::names::{NONE, TopicKey, reachable_leader};
use cairn_access::Operation;
use cairn_base::ids::PartitionIndex;
use cairn_metadata::{PartitionRecord, Topic, is_topic_name};
use cairn_proto::kafka::{
    ErrorCode,
    describe_topic_partitions::{
        Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
        DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
    },
};
use cairn_service::{AdmissionError, ClusterView};
use std::{collections::BTreeSet, ops::Bound};

/// Maximum partitions per page, regardless of the requested limit.
const PARTITIONS_MAX: usize = 2000;

pub(super) async fn handle(
    call: &Call,
    request: DescribeTopicPartitionsRequest,
) -> Result<DescribeTopicPartitionsResponse, AdmissionError> {
    let view = call.view()?;
    Ok(page(&view, request))
}

fn page(view: &ClusterView<'_>, request: DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let requested: BTreeSet<String> = request.topics.into_iter().map(|topic| topic.name).collect();
    let begin = request.cursor.unwrap_or_default();
    let Ok(first) = usize::try_from(begin.partition_index) else {
        // The response has no top-level error field.
        let named = if requested.is_empty() { BTreeSet::from([begin.topic_name]) } else { requested };
        let topics = named.into_iter().map(|name| failed(name, ErrorCode::INVALID_REQUEST)).collect();
        return DescribeTopicPartitionsResponse { topics, ..Default::default() };
    };
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0).clamp(1, PARTITIONS_MAX);
    let mut builder = PageBuilder { view, left: limit, topics: Vec::new() };
    let next_cursor = match requested.is_empty() {
        true => {
            let names =
                view.visible_topics(Bound::Included(&begin.topic_name)).map(|topic| topic.name.clone());
            builder.fill(names, &begin.topic_name, first)
        }
        false => {
            let names = requested.into_iter().filter(|name| *name >= begin.topic_name);
            builder.fill(names, &begin.topic_name, first)
        }
    };
    DescribeTopicPartitionsResponse { topics: builder.topics, next_cursor, ..Default::default() }
}

/// The page, and how many more partitions fit on it.
struct PageBuilder<'a> {
    view: &'a ClusterView<'a>,
    left: usize,
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
}

impl PageBuilder<'_> {
    /// Adds topics until the page is full. Returns the cursor of the next page, if there is one.
    fn fill(
        &mut self,
        names: impl Iterator<Item = String>,
        begin_topic: &str,
        begin_partition: usize,
    ) -> Option<Cursor> {
        for name in names {
            let first = if name == begin_topic { begin_partition } else { 0 };
            let topic = match TopicKey::Name(&name).find(self.view, Operation::Describe) {
                Ok(topic) => topic,
                Err(error_code) => {
                    let is_invalid =
                        error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION && !is_topic_name(&name);
                    let mut topic = failed(
                        name.clone(),
                        if is_invalid { ErrorCode::INVALID_TOPIC_EXCEPTION } else { error_code },
                    );
                    if error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                        topic.topic_authorized_operations = topic_operations(self.view, &name);
                    }
                    self.topics.push(topic);
                    continue;
                }
            };
            if self.left == 0 {
                return Some(cursor(name, first));
            }
            let described = describe_topic(self.view, topic, first, self.left);
            self.left -= described.partitions.len();
            let next = first.saturating_add(described.partitions.len());
            self.topics.push(described);
            if next < topic.partitions.len() {
                return Some(cursor(name, next));
            }
        }
        None
    }
}

fn cursor(topic_name: String, partition: usize) -> Cursor {
    Cursor { topic_name, partition_index: i32::try_from(partition).unwrap_or(i32::MAX) }
}

fn failed(name: String, error_code: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic { error_code, name: Some(name), ..Default::default() }
}

/// A topic with its partitions from `first` on, at most `count`.
fn describe_topic(
    view: &ClusterView<'_>,
    topic: &Topic,
    first: usize,
    count: usize,
) -> DescribeTopicPartitionsResponseTopic {
    let partitions = topic.numbered().skip(first).take(count);
    DescribeTopicPartitionsResponseTopic {
        error_code: ErrorCode::NONE,
        name: Some(topic.name.clone()),
        topic_id: topic.id.0,
        is_internal: topic.internal,
        partitions: partitions.map(|(index, record)| partition(view, index, record)).collect(),
        topic_authorized_operations: topic_operations(view, &topic.name),
    }
}

fn partition(
    view: &ClusterView<'_>,
    index: PartitionIndex,
    record: &PartitionRecord,
) -> DescribeTopicPartitionsResponsePartition {
    let leader = reachable_leader(view, record.leader);
    DescribeTopicPartitionsResponsePartition {
        error_code: leader.err().unwrap_or(ErrorCode::NONE),
        partition_index: i32::try_from(index.get()).unwrap_or(NONE),
        leader_id: leader.unwrap_or(NONE),
        leader_epoch: record.leader_epoch.get(),
        replica_nodes: broker_ids(&record.replicas),
        isr_nodes: broker_ids(&record.isr),
        eligible_leader_replicas: Some(broker_ids(&record.elr)),
        last_known_elr: Some(broker_ids(&record.last_elr)),
        offline_replicas: offline(view, record),
    }
}
