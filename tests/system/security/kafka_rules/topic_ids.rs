//! The rules of the versions that identify topics by id.

use super::*;

pub(super) fn rules(id: uuid::Uuid) -> Vec<Rule> {
    let topic = &Pattern::topic(TOPIC);
    let group = &Pattern::group(GROUP);
    let transaction = &Pattern::new(ResourceType::TransactionalId, "x", PatternType::Literal);
    let produce = m!(by_topic_id::TopicProduceData { topic_id: id, partition_data: [Default::default()] });
    let commit = m!(by_topic_id::OffsetCommitRequestTopic { topic_id: id, partitions: [Default::default()] });
    let fetch = m!(by_topic_id::OffsetFetchRequestTopics { topic_id: id, partition_indexes: [0] });
    let fetch = m!(by_topic_id::OffsetFetchRequestGroup { group_id: GROUP, topics: vec![fetch] });
    vec![
        extended(m!(by_topic_id::ProduceRequest { acks: 1_i16, topic_data: [produce] }), [(Write, topic)]),
        extended(
            m!(by_topic_id::OffsetCommitRequest { group_id: GROUP, topics: [commit.clone()] }),
            [(Read, group), (Read, topic)],
        ),
        extended(
            m!(by_topic_id::OffsetFetchRequest { groups: [fetch] }),
            [(Describe, group), (Describe, topic)],
        ),
        extended(
            m!(by_topic_id::TxnOffsetCommitRequest {
                transactional_id: "x",
                group_id: GROUP,
                topics: [commit]
            }),
            [(Write, transaction), (Read, group), (Read, topic)],
        ),
    ]
}
