//! The rules of the versions that identify topics by id.

use super::*;

pub(super) fn rules(id: uuid::Uuid) -> Vec<Rule> {
    let topic = &Pattern::topic(TOPIC);
    let group = &Pattern::group(GROUP);
    let transaction = &Pattern::new(ResourceType::TransactionalId, "x", PatternType::Literal);
    let produce = m!(produce::TopicProduceData { topic_id: id, partition_data: [Default::default()] });
    let commit =
        m!(offset_commit::OffsetCommitRequestTopic { topic_id: id, partitions: [Default::default()] });
    let pending =
        m!(transactions::TxnOffsetCommitRequestTopic { topic_id: id, partitions: [Default::default()] });
    let fetch = m!(offset_fetch::OffsetFetchRequestTopics { topic_id: id, partition_indexes: [0] });
    let fetch = m!(offset_fetch::OffsetFetchRequestGroup { group_id: GROUP, topics: vec![fetch] });
    vec![
        latest(m!(produce::ProduceRequest { acks: 1_i16, topic_data: [produce] }), [(Write, topic)]),
        latest(
            m!(offset_commit::OffsetCommitRequest { group_id: GROUP, topics: [commit] }),
            [(Read, group), (Read, topic)],
        ),
        latest(
            m!(offset_fetch::OffsetFetchRequest { groups: [fetch] }),
            [(Describe, group), (Describe, topic)],
        ),
        latest(
            m!(transactions::TxnOffsetCommitRequest {
                transactional_id: "x",
                group_id: GROUP,
                topics: [pending]
            }),
            [(Write, transaction), (Read, group), (Read, topic)],
        ),
    ]
}
