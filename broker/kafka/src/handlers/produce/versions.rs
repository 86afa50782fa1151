//! Converts the two forms of `Produce`: topics have names up to version 12, and ids from version 13 on.

use crate::{call::ReplyHeader, known_codes, names::RequestedTopic};
use cairn_proto::{
    kafka::{
        ApiKey, EncodeError, ExtendedResponse, Frame, by_topic_id,
        leader::NodeEndpoint,
        produce::{
            PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
            TopicProduceResponse,
        },
        response_frame,
    },
    kafka_message,
};

const TOPIC_IDS_SINCE: i16 = 13;

/// A request of any version.
pub(crate) struct Request {
    pub(super) transactional_id: Option<String>,
    pub(super) acks: i16,
    pub(super) timeout_ms: i32,
    pub(super) topics: Vec<(RequestedTopic, Vec<PartitionProduceData>)>,
}

impl From<ProduceRequest> for Request {
    fn from(request: ProduceRequest) -> Self {
        let ProduceRequest { transactional_id, acks, timeout_ms, topic_data } = request;
        let topics =
            topic_data.into_iter().map(|topic| (RequestedTopic::Name(topic.name), topic.partition_data));
        Self { transactional_id, acks, timeout_ms, topics: topics.collect() }
    }
}

impl From<by_topic_id::ProduceRequest> for Request {
    fn from(request: by_topic_id::ProduceRequest) -> Self {
        let by_topic_id::ProduceRequest { transactional_id, acks, timeout_ms, topic_data, .. } = request;
        let topics =
            topic_data.into_iter().map(|topic| (RequestedTopic::Id(topic.topic_id), topic.partition_data));
        Self { transactional_id, acks, timeout_ms, topics: topics.collect() }
    }
}

pub(super) fn encode_response(
    ReplyHeader { correlation_id, version }: ReplyHeader,
    mut topics: Vec<(RequestedTopic, Vec<PartitionProduceResponse>)>,
    node_endpoints: Vec<NodeEndpoint>,
    throttle_time_ms: i32,
) -> Result<Frame, EncodeError> {
    for partition in topics.iter_mut().flat_map(|(_, partitions)| partitions) {
        known_codes::replace(ApiKey::Produce.number(), version, &mut partition.error_code);
    }
    if version < TOPIC_IDS_SINCE {
        let responses = topics.into_iter().map(|(topic, partition_responses)| TopicProduceResponse {
            name: topic.into_name(),
            partition_responses,
        });
        let response = ProduceResponse { responses: responses.collect(), throttle_time_ms, node_endpoints };
        return response_frame(correlation_id, version, &response);
    }
    let responses = topics.into_iter().map(|(topic, partition_responses)| {
        kafka_message!(by_topic_id::TopicProduceResponse { topic_id: topic.id(), partition_responses })
    });
    let response = kafka_message!(by_topic_id::ProduceResponse {
        responses: responses.collect(),
        throttle_time_ms,
        node_endpoints
    });
    ExtendedResponse::from(response).frame(correlation_id, version)
}
