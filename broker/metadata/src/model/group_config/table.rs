//! The table of group settings.

use super::{GroupSetting, Kind};
use cairn_base::levels::Feature;

const fn share(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    documentation: &'static str,
) -> GroupSetting {
    GroupSetting { name, kind, default, documentation, feature: Feature::ShareGroups }
}

const CONSUMER_ASSIGNMENT_INTERVAL: GroupSetting = GroupSetting {
    name: "consumer.assignment.interval.ms",
    kind: Kind::Number(0, i32::MAX.cast_unsigned()),
    default: "1000",
    documentation: "No effect: the coordinator does not delay a new assignment by a fixed interval.",
    feature: Feature::AssignorSettings,
};

const CONSUMER_ASSIGNOR_OFFLOAD: GroupSetting = GroupSetting {
    name: "consumer.assignor.offload.enable",
    kind: Kind::Boolean,
    default: "true",
    documentation: "No effect: the coordinator computes assignments in one way for all groups.",
    feature: Feature::AssignorSettings,
};

/// `consumer.heartbeat.interval.ms`.
pub const HEARTBEAT_INTERVAL: GroupSetting = GroupSetting {
    name: "consumer.heartbeat.interval.ms",
    kind: Kind::Number(50, 600_000),
    default: "1000",
    documentation: "How often a member of the consumer protocol sends a heartbeat, in milliseconds.",
    feature: Feature::ConsumerGroups,
};

/// `consumer.session.timeout.ms`.
pub const SESSION_TIMEOUT: GroupSetting = GroupSetting {
    name: "consumer.session.timeout.ms",
    kind: Kind::Number(1000, 1_800_000),
    default: "45000",
    documentation: "How long a member of the consumer protocol may send no heartbeat before it is removed, in milliseconds.",
    feature: Feature::ConsumerGroups,
};

/// `errors.deadletterqueue.copy.record.enable`.
pub const DEAD_LETTER_COPY: GroupSetting = share(
    "errors.deadletterqueue.copy.record.enable",
    Kind::Boolean,
    "false",
    "Whether a dead letter is a copy of its record; otherwise it has only the headers that identify the record.",
);

/// `errors.deadletterqueue.topic.name`.
pub const DEAD_LETTER_TOPIC: GroupSetting = share(
    "errors.deadletterqueue.topic.name",
    Kind::Topic,
    "",
    "The topic that gets a dead letter for each record that is rejected or reaches the delivery limit; empty for none.",
);

const ASSIGNMENT_INTERVAL: GroupSetting = share(
    "share.assignment.interval.ms",
    Kind::Number(0, i32::MAX.cast_unsigned()),
    "1000",
    "No effect: each heartbeat returns the current assignment.",
);

const ASSIGNOR_OFFLOAD: GroupSetting = share(
    "share.assignor.offload.enable",
    Kind::Boolean,
    "true",
    "No effect: the coordinator computes a member's assignment during its heartbeat.",
);

/// `share.auto.offset.reset`.
pub const OFFSET_RESET: GroupSetting = share(
    "share.auto.offset.reset",
    Kind::OffsetReset,
    "earliest",
    "Where the group starts in a partition that it has never read: earliest, latest, or by_duration: with an ISO 8601 duration.",
);

/// `share.delivery.count.limit`.
pub const DELIVERY_LIMIT: GroupSetting = share(
    "share.delivery.count.limit",
    Kind::Number(1, 1000),
    "5",
    "How many times a record is delivered before it becomes a dead job.",
);

/// `share.heartbeat.interval.ms`.
pub const SHARE_HEARTBEAT_INTERVAL: GroupSetting = share(
    "share.heartbeat.interval.ms",
    Kind::Number(50, 600_000),
    "1000",
    "How often a member of a share group sends a heartbeat, in milliseconds.",
);

/// `share.isolation.level`.
pub const ISOLATION_LEVEL: GroupSetting = share(
    "share.isolation.level",
    Kind::Choice(&["read_uncommitted", "read_committed"]),
    "read_committed",
    "Whether the records of open and aborted transactions are delivered (read_uncommitted) or not (read_committed).",
);

/// `share.partition.max.record.locks`.
pub const LOCKS_MAX: GroupSetting = share(
    "share.partition.max.record.locks",
    Kind::Number(1, 10_000),
    "2000",
    "How many records of one partition may be delivered but unfinished at a time.",
);

/// `share.record.lock.duration.ms`.
pub const LOCK_DURATION: GroupSetting = share(
    "share.record.lock.duration.ms",
    Kind::Number(1000, 3_600_000),
    "30000",
    "How long a member may hold a record without acknowledging it or renewing the lock, in milliseconds.",
);

/// `share.redelivery.backoff.ms`, which Kafka lacks.
pub const REDELIVERY_BACKOFF: GroupSetting = share(
    "share.redelivery.backoff.ms",
    Kind::Number(0, 900_000),
    "1000",
    "The delay before a record's second delivery, in milliseconds; it doubles for each later one, up to 15 minutes.",
);

/// `share.renew.acknowledge.enable`.
pub const RENEW_ENABLE: GroupSetting =
    share("share.renew.acknowledge.enable", Kind::Boolean, "true", "Whether a member may renew its locks.");

/// `share.session.timeout.ms`.
pub const SHARE_SESSION_TIMEOUT: GroupSetting = share(
    "share.session.timeout.ms",
    Kind::Number(1000, 1_800_000),
    "45000",
    "How long a member of a share group may send no heartbeat before it is removed, in milliseconds.",
);

/// All group settings, in name order.
pub const SETTINGS: [&GroupSetting; 17] = [
    &CONSUMER_ASSIGNMENT_INTERVAL,
    &CONSUMER_ASSIGNOR_OFFLOAD,
    &HEARTBEAT_INTERVAL,
    &SESSION_TIMEOUT,
    &DEAD_LETTER_COPY,
    &DEAD_LETTER_TOPIC,
    &ASSIGNMENT_INTERVAL,
    &ASSIGNOR_OFFLOAD,
    &OFFSET_RESET,
    &DELIVERY_LIMIT,
    &SHARE_HEARTBEAT_INTERVAL,
    &ISOLATION_LEVEL,
    &LOCKS_MAX,
    &LOCK_DURATION,
    &REDELIVERY_BACKOFF,
    &RENEW_ENABLE,
    &SHARE_SESSION_TIMEOUT,
];
