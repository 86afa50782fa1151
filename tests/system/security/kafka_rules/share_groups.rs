//! The rules of the share group APIs.

use super::*;

const QUEUE: &str = "workers";
/// Gets the topic as its dead-letter topic, and therefore cannot read it.
const OTHER_QUEUE: &str = "auditors";

pub(super) fn rules(name: &str) -> Vec<Rule> {
    let topic = &Pattern::topic(name);
    let group = &Pattern::group(QUEUE);
    let id = || QUEUE.to_owned();
    let reset = m!(share_offsets::NewTopicOffsets { topic_name: name, partitions: [Default::default()] });
    let described = m!(share_offsets::RequestedTopic { topic_name: name, partitions: [0] });
    let described = m!(share_offsets::RequestedGroup { group_id: QUEUE, topics: vec![described] });
    let deleted = m!(share_offsets::TopicToDelete { topic_name: name });
    let heartbeat = m!(share_group::ShareGroupHeartbeatRequest {
        group_id: QUEUE,
        member_id: "m",
        subscribed_topic_names: vec![name.to_owned()]
    });
    let setting = m!(incremental_alter_configs::AlterableConfig {
        name: "errors.deadletterqueue.topic.name",
        value: name.to_owned()
    });
    let settings = m!(incremental_alter_configs::AlterConfigsResource {
        resource_type: 32_i8,
        resource_name: OTHER_QUEUE,
        configs: [setting]
    });
    vec![
        rule(
            1,
            m!(incremental_alter_configs::IncrementalAlterConfigsRequest { resources: [settings] }),
            [(AlterConfigs, &Pattern::group(OTHER_QUEUE)), (Write, topic)],
        ),
        latest(
            m!(share_offsets::AlterShareGroupOffsetsRequest { group_id: QUEUE, topics: [reset] }),
            [(Read, group), (Read, topic)],
        ),
        latest(
            m!(share_offsets::DescribeShareGroupOffsetsRequest { groups: [described] }),
            [(Describe, group), (Describe, topic)],
        ),
        latest(
            m!(share_offsets::DeleteShareGroupOffsetsRequest { group_id: QUEUE, topics: [deleted] }),
            [(Delete, group), (Read, topic)],
        ),
        latest(m!(share_group::ShareGroupDescribeRequest { group_ids: [id()] }), [(Describe, group)]),
        latest(heartbeat, [(Read, group), (Describe, topic)]),
        latest(m!(share_fetch::ShareFetchRequest { group_id: id(), member_id: id() }), [(Read, group)]),
        latest(m!(share_fetch::ShareAcknowledgeRequest { group_id: id(), member_id: id() }), [(Read, group)]),
    ]
}

pub(super) fn fetch_rule(topic_id: uuid::Uuid) -> Rule {
    let topic = m!(share_fetch::ShareTopic { topic_id: topic_id, partitions: [Default::default()] });
    let group_id = QUEUE.to_owned();
    let member_id = "m".to_owned();
    latest(
        m!(share_fetch::ShareFetchRequest { group_id: group_id, member_id: member_id, topics: [topic] }),
        [(Read, &Pattern::group(QUEUE)), (Read, &Pattern::topic(TOPIC))],
    )
}
