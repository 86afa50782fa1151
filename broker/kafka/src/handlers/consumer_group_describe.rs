//! `ConsumerGroupDescribe`: returns groups whose coordinator assigns the partitions. For a classic group it responds with
//! `GROUP_ID_NOT_FOUND`, on which admin clients fall back to `DescribeGroups`.

use super::{Call, describe_groups::authorized_operations};
use crate::error_code::{ApiError, api_error};
use cairn_base::ids::TopicPartition;
use cairn_coordinator::native::{ConsumerDescription, ConsumerGroupDescription};
use cairn_proto::kafka::{
    ErrorCode,
    consumer_group::{
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedAssignment, DescribedConsumer,
        DescribedConsumerGroup, NamedTopicPartitions,
    },
};
use std::collections::{BTreeMap, BTreeSet};

pub(super) async fn handle(
    call: &Call,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let describe = |group_id: String| {
        let mut result = describe(call, &group_id).unwrap_or_else(|(error_code, message)| {
            DescribedConsumerGroup { error_code, error_message: Some(message), ..Default::default() }
        });
        if request.include_authorized_operations && result.error_code.is_none() {
            result.authorized_operations = authorized_operations(call, &group_id);
        }
        DescribedConsumerGroup { group_id, ..result }
    };
    // Skip duplicates, because each result contains all members of a group.
    let mut seen = BTreeSet::new();
    let names = request.group_ids.into_iter().filter(|name| seen.insert(name.clone()));
    ConsumerGroupDescribeResponse { groups: names.map(describe).collect(), ..Default::default() }
}

fn describe(call: &Call, group: &str) -> Result<DescribedConsumerGroup, ApiError> {
    let found = call.shared.broker.groups().describe_consumers(&call.context, group).map_err(|error| {
        match api_error(error) {
            // The denial names a topic that the client may not know of.
            (code @ ErrorCode::TOPIC_AUTHORIZATION_FAILED, _) => {
                (code, "the group reads a topic that the client may not describe".to_owned())
            }
            other => other,
        }
    })?;
    let not_found =
        || (ErrorCode::GROUP_ID_NOT_FOUND, "the group does not exist or is a classic group".to_owned());
    let ConsumerGroupDescription { state, epoch, assignor, members } = found.ok_or_else(not_found)?;
    Ok(DescribedConsumerGroup {
        group_state: state.to_owned(),
        group_epoch: epoch,
        assignment_epoch: epoch,
        assignor_name: assignor.name().to_owned(),
        members: members.into_iter().map(encode_member).collect(),
        ..Default::default()
    })
}

fn encode_member(member: ConsumerDescription) -> DescribedConsumer {
    DescribedConsumer {
        member_id: member.id,
        instance_id: member.profile.instance_id,
        rack_id: member.rack,
        member_epoch: member.epoch,
        client_id: member.profile.client_id,
        client_host: member.profile.client_host,
        subscribed_topic_names: member.profile.topics.iter().cloned().collect(),
        subscribed_topic_regex: Some(member.pattern.unwrap_or_default()),
        assignment: encode_assignment(member.owned),
        target_assignment: encode_assignment(member.target),
        member_type: i8::from(!member.is_classic),
    }
}

pub(super) fn encode_assignment(partitions: Vec<(String, TopicPartition)>) -> DescribedAssignment {
    let mut topics: BTreeMap<_, BTreeSet<i32>> = BTreeMap::new();
    for (name, TopicPartition { topic, partition }) in partitions {
        topics.entry((name, topic.0)).or_default().insert(partition.get().cast_signed());
    }
    let topics = topics.into_iter().map(|((topic_name, topic_id), partitions)| NamedTopicPartitions {
        topic_id,
        topic_name,
        partitions: partitions.into_iter().collect(),
    });
    DescribedAssignment { topic_partitions: topics.collect() }
}
