//! The calls that a queue's coordinator serves, and those for its settings.

use super::{Failure, Handler};
use crate::listener::convert::{self, saturating_u32};
use cairn_access::Operation;
use cairn_base::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_coordinator::{
    CoordinatorError,
    group::GroupKind,
    groups::DeleteGroupError,
    share::{ShareHeartbeat, ShareMemberDescription, delivery::DeadJobs},
};
use cairn_metadata::group_config::ShareSettings;
use cairn_proto::v1::{self, ErrorCode};
use cairn_service::{Access, ConfigChange, ConfigChanges, ConfigSource, Context, ShareOffset};
use std::collections::BTreeMap;

/// The prefixes of the group settings that apply to queues.
const SETTING_PREFIXES: [&str; 2] = ["share.", "errors.deadletterqueue."];

pub(super) async fn heartbeat(
    handler: &Handler,
    context: &Context,
    request: v1::QueueHeartbeatRequest,
) -> Result<v1::QueueHeartbeatResponse, Failure> {
    let client_host = context.principal.address().map(|peer| format!("/{}", peer.ip().to_canonical()));
    let heartbeat = ShareHeartbeat {
        member_id: request.member_id,
        epoch: request.member_epoch,
        rack: None,
        client_id: context.client_id.to_string(),
        client_host: client_host.unwrap_or_default(),
        topics: (!request.topics.is_empty()).then(|| request.topics.into_iter().collect()),
        is_kafka: false,
        needs_assignment: false,
    };
    let update = handler.broker().queues().share_heartbeat(context, &request.group, heartbeat).await?;
    let mut topics: BTreeMap<TopicId, Vec<u32>> = BTreeMap::new();
    for partition in update.assigned.iter().flatten() {
        topics.entry(partition.topic).or_default().push(partition.partition.get());
    }
    let view = handler.broker().view(context)?;
    let assigned = topics.into_iter().filter_map(|(id, partitions)| {
        let name = view.visible_topic_by_id(id)?.name.clone();
        Some(v1::AssignedTopic { name, topic_id: id.as_bytes().to_vec().into(), partitions })
    });
    Ok(v1::QueueHeartbeatResponse {
        member_epoch: update.epoch,
        heartbeat_interval_ms: u32::try_from(update.interval.as_millis()).unwrap_or(u32::MAX),
        changed: update.assigned.is_some(),
        assigned: assigned.collect(),
        ..v1::QueueHeartbeatResponse::default()
    })
}

pub(super) async fn list(
    handler: &Handler,
    context: &Context,
    _request: v1::ListQueuesRequest,
) -> Result<v1::ListQueuesResponse, Failure> {
    let groups = handler.broker().groups().list_groups(context)?.into_iter();
    let queues = groups.filter(|(_, description)| description.kind == GroupKind::Share);
    let queues = queues.map(|(group, description)| v1::QueueSummary {
        group,
        state: description.state.to_owned(),
        epoch: description.generation,
        members: saturating_u32(description.members.len()),
    });
    Ok(v1::ListQueuesResponse { queues: queues.collect(), ..v1::ListQueuesResponse::default() })
}

pub(super) async fn describe(
    handler: &Handler,
    context: &Context,
    v1::DescribeQueueRequest { group }: v1::DescribeQueueRequest,
) -> Result<v1::DescribeQueueResponse, Failure> {
    let broker = handler.broker();
    let not_found = || CoordinatorError::Delete(DeleteGroupError::NotFound);
    broker.admission().admit(context, Access::group(Operation::Describe, &group))?;
    broker.view(context)?.has_groups().then_some(()).ok_or_else(not_found)?;
    let description = broker.queues().describe_share_group(context, &group).await?.ok_or_else(not_found)?;
    let offsets = broker.reports().share_offsets(context, &group).await?.ok_or_else(not_found)?;
    let view = broker.view(context)?;
    let settings = view.share_settings(&group);
    let dead_letter_topic = settings
        .dead_letter_topic
        .clone()
        .filter(|name| view.permissions.allows(Access::topic(Operation::Describe, name)));
    Ok(v1::DescribeQueueResponse {
        summary: Some(v1::QueueSummary {
            group,
            state: description.state.to_owned(),
            epoch: description.epoch,
            members: saturating_u32(description.members.len()),
        }),
        coordinator: broker.id().get(),
        members: description
            .members
            .into_iter()
            .map(|member| v1::GroupMember {
                session_timeout_ms: u32::try_from(settings.session_timeout.as_millis()).unwrap_or(u32::MAX),
                ..describe_member(member)
            })
            .collect(),
        partitions: offsets.into_iter().map(|state| describe_partition(state, &settings)).collect(),
        dead_letter_topic: dead_letter_topic.unwrap_or_default(),
        delivery_limit: settings.delivery_limit.into(),
        ..v1::DescribeQueueResponse::default()
    })
}

fn describe_member(member: ShareMemberDescription) -> v1::GroupMember {
    let mut assigned: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for (topic, partition) in member.assigned {
        assigned.entry(topic).or_default().push(partition.partition.get());
    }
    v1::GroupMember {
        member_id: member.id,
        client_id: member.profile.client_id,
        client_host: member.profile.client_host,
        topics: member.profile.topics.into_iter().collect(),
        assigned: assigned
            .into_iter()
            .map(|(topic, partitions)| v1::TopicPartitions { topic, partitions })
            .collect(),
        ..v1::GroupMember::default()
    }
}

fn describe_partition(
    ShareOffset { topic, partition, progress, lag, snapshot, .. }: ShareOffset,
    settings: &ShareSettings,
) -> v1::QueuePartition {
    // Without a dead-letter topic, an archiving record is a dead job that no worker will finish.
    let dead = if settings.dead_letter_topic.is_none() { progress.archiving } else { 0 };
    let jobs = snapshot.dead_jobs.as_deref();
    let log_start = lag.map_or(Offset::ZERO, |lag| lag.log_start);
    v1::QueuePartition {
        topic,
        partition: partition.partition.get(),
        start_offset: progress.start.get(),
        end_offset: lag.map(|lag| lag.high_watermark.get()),
        waiting: lag.map(|lag| lag.records().saturating_sub(progress.unfinished)),
        unfinished: progress.unfinished.saturating_sub(dead),
        dead: progress.dead,
        dead_jobs: progress.dead_jobs,
        dead_jobs_full: progress.is_full_of_dead_jobs(settings.locks_max),
        unlisted_jobs: jobs.map_or(0, |jobs| jobs.overflow_count(log_start)),
        letters_closed: jobs.is_some_and(DeadJobs::are_letters_closed),
        letters_version: Some(jobs.map_or(0, |jobs| jobs.unlisted_version)),
        lost: progress.lost,
        highest_delivery_count: progress.most_failed.map_or(0, |(_, count)| count.into()),
        most_delivered_offset: progress.most_failed.map(|(offset, _)| offset.get()),
    }
}

pub(super) async fn reset(
    handler: &Handler,
    context: &Context,
    request: v1::ResetQueueRequest,
) -> Result<v1::ResetQueueResponse, Failure> {
    let offsets = requested_offsets(handler, context, &request).await?;
    handler.broker().queues().reset_share_offsets(context, &request.group, offsets).await?;
    Ok(v1::ResetQueueResponse::default())
}

pub(super) async fn start(
    handler: &Handler,
    context: &Context,
    request: v1::ResetQueueRequest,
) -> Result<v1::ResetQueueResponse, Failure> {
    let offsets = requested_offsets(handler, context, &request).await?;
    handler.broker().queues().start_share_offsets(context, &request.group, offsets).await?;
    Ok(v1::ResetQueueResponse::default())
}

async fn requested_offsets(
    handler: &Handler,
    context: &Context,
    request: &v1::ResetQueueRequest,
) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
    let broker = handler.broker();
    let mut offsets = BTreeMap::new();
    broker.admission().admit(context, Access::group(Operation::Read, &request.group))?;
    broker.admission().check_item_count(request.offsets.len())?;
    for entry in &request.offsets {
        let topic = broker.leaders().topic(context, Operation::Read, &entry.topic).await?;
        if entry.partition >= saturating_u32(topic.partitions.len()) {
            let message = format!("{} has no partition {}", topic.name, entry.partition);
            return Err(Failure::new(ErrorCode::UnknownTopicOrPartition, message));
        }
        let partition = TopicPartition { topic: topic.id, partition: PartitionIndex(entry.partition) };
        offsets.insert(partition, convert::offset("offset", entry.offset)?);
    }
    Ok(offsets)
}

pub(super) async fn settings(
    handler: &Handler,
    context: &Context,
    request: v1::DescribeQueueSettingsRequest,
) -> Result<v1::DescribeQueueSettingsResponse, Failure> {
    let described = handler.broker().admin().describe_group_configs(context, &request.group)?.into_iter();
    let of_queues =
        described.filter(|setting| SETTING_PREFIXES.iter().any(|prefix| setting.name.starts_with(prefix)));
    let mut settings: Vec<_> = of_queues
        .map(|setting| v1::QueueSetting {
            name: setting.name.to_owned(),
            value: setting.value().to_owned(),
            is_default: setting.source() == ConfigSource::Default,
            documentation: setting.documentation.to_owned(),
        })
        .collect();
    settings.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(v1::DescribeQueueSettingsResponse { settings, ..v1::DescribeQueueSettingsResponse::default() })
}

pub(super) async fn alter_settings(
    handler: &Handler,
    context: &Context,
    v1::AlterQueueSettingsRequest { group, set, reset }: v1::AlterQueueSettingsRequest,
) -> Result<v1::AlterQueueSettingsResponse, Failure> {
    // The service ignores the reset of an unknown name, as Kafka does. Here that would hide a typing error.
    for name in &reset {
        let known = cairn_metadata::group_config::setting(name);
        known.map_err(|error| Failure::new(ErrorCode::InvalidConfig, error.to_string()))?;
    }
    let set = set.into_iter().map(|(name, value)| (name, ConfigChange::Set(value)));
    let changes = set.chain(reset.into_iter().map(|name| (name, ConfigChange::Reset))).collect();
    handler
        .broker()
        .admin()
        .alter_group_configs(context, &group, ConfigChanges::Incremental(changes), false)
        .await?;
    Ok(v1::AlterQueueSettingsResponse::default())
}
