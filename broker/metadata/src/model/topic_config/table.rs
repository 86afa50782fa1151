//! The table of topic settings: every setting of Kafka 4.4, the legacy ones that tools still send, and Cairn's own.
//! A test compares `docs/reference/topic-settings.md` with it.

use super::setting::{
    Kind::{self, Boolean, Choice, GzipLevel, List, Number, OptionalList, Ratio, Replicas, Version},
    Setting,
};
use cairn_base::levels::Feature::{self, BackupPolicies, Kafka44Settings, Schemas, TopicSettings};
use cairn_values::setting::{FOLLOWER_REPLICAS, LEADER_REPLICAS};

pub(crate) const RETENTION_MS: &str = "retention.ms";
pub(crate) const RETENTION_BYTES: &str = "retention.bytes";
pub(super) const SEGMENT_BYTES: &str = "segment.bytes";
pub(super) const SEGMENT_MS: &str = "segment.ms";
pub(super) const SEGMENT_JITTER_MS: &str = "segment.jitter.ms";
/// The batch size limit. A broker's own storage limit may be lower.
pub const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
/// The minimum ISR size. Also stored in each partition's record.
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
pub(super) const TIMESTAMP_TYPE: &str = "message.timestamp.type";
pub(super) const TIMESTAMP_AFTER_MAX_MS: &str = "message.timestamp.after.max.ms";
pub(super) const TIMESTAMP_BEFORE_MAX_MS: &str = "message.timestamp.before.max.ms";
pub(super) const TIMESTAMP_DIFFERENCE_MAX_MS: &str = "message.timestamp.difference.max.ms";
/// The cleanup policy. Public because the broker sets it on internal topics.
pub const CLEANUP_POLICY: &str = "cleanup.policy";
pub(crate) const DELETE_RETENTION_MS: &str = "delete.retention.ms";
pub(super) const MIN_CLEANABLE_DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";
pub(crate) const MIN_COMPACTION_LAG_MS: &str = "min.compaction.lag.ms";
pub(super) const MAX_COMPACTION_LAG_MS: &str = "max.compaction.lag.ms";
pub(super) const FLUSH_MESSAGES: &str = "flush.messages";
pub(super) const FLUSH_MS: &str = "flush.ms";
pub(super) const COMPRESSION_TYPE: &str = "compression.type";
/// The durability mode. Also stored in each partition's record.
pub(super) const DURABILITY: &str = "durability";
/// Lets the controller elect a replica that may lack acknowledged records.
pub(crate) const UNCLEAN_LEADER_ELECTION: &str = "unclean.leader.election.enable";
/// Makes the metadata state machine reject the topic's deletion.
pub(crate) const DELETION_PROTECTION: &str = "deletion.protection";
pub(crate) const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
pub(crate) const REMOTE_BACKUP_ENABLE: &str = "remote.backup.enable";
pub(super) const LOCAL_RETENTION_MS: &str = "local.retention.ms";
pub(super) const LOCAL_RETENTION_BYTES: &str = "local.retention.bytes";
pub(super) const REMOTE_COPY_DISABLE: &str = "remote.log.copy.disable";
pub(crate) const REMOTE_DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
pub(super) const REMOTE_COPY_LAG_MS: &str = "remote.copy.lag.ms";
pub(super) const REMOTE_COPY_LAG_BYTES: &str = "remote.copy.lag.bytes";
/// Lets share groups name the topic as their dead-letter topic.
pub const DEAD_LETTERS_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// Makes the leader check the schema id of each key.
pub const KEY_SCHEMA_VALIDATION: &str = "confluent.key.schema.validation";
/// Makes the leader check the schema id of each value.
pub const VALUE_SCHEMA_VALIDATION: &str = "confluent.value.schema.validation";

const WEEK_MS: &str = "604800000";
/// Kafka's value for "unlimited".
const UNLIMITED: &str = "9223372036854775807";
const POLICIES: &[&str] = &["delete", "compact"];
const CODECS: &[&str] = &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"];

const NO_LEVEL: &str = "No effect: a broker that compresses a batch uses the codec's default level.";

const fn long_from(min: i64) -> Kind {
    Number { min, max: i64::MAX }
}

const fn int_from(min: i64) -> Kind {
    Number { min, max: i32::MAX as i64 }
}

/// A setting that needs feature level 2.
const fn new(name: &'static str, kind: Kind, default: &'static str, documentation: &'static str) -> Setting {
    Setting {
        name,
        broker_name: None,
        kind,
        default,
        documentation,
        level_one: None,
        feature: TopicSettings,
        is_hidden: false,
    }
}

/// A setting that feature level 1 has, with the same values.
const fn released(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    documentation: &'static str,
) -> Setting {
    new(name, kind, default, documentation).at_level_one(kind)
}

impl Setting {
    const fn at_level_one(self, kind: Kind) -> Self {
        Self { level_one: Some(kind), ..self }
    }

    const fn broker(self, name: &'static str) -> Self {
        Self { broker_name: Some(name), ..self }
    }

    const fn same_broker_name(self) -> Self {
        self.broker(self.name)
    }

    const fn needs(self, feature: Feature) -> Self {
        Self { feature, ..self }
    }

    const fn hidden(self) -> Self {
        Self { is_hidden: true, ..self }
    }
}

/// All settings.
#[rustfmt::skip]
pub const SETTINGS: &[Setting] = &[
    released(RETENTION_MS, long_from(-1), WEEK_MS,
        "A segment is deleted this long after its last record arrived, whatever the timestamps, in milliseconds; -1 for never.")
        .broker("log.retention.ms"),
    new(RETENTION_BYTES, long_from(i64::MIN), "-1",
        "The oldest segments of a partition are deleted while it is larger than this, in bytes; -1 for no limit.")
        .broker("log.retention.bytes").at_level_one(long_from(-1)),
    released(SEGMENT_BYTES, int_from(64 << 10), "268435456",
        "The maximum size of a segment, in bytes; a new segment starts before it would be exceeded.")
        .broker("log.segment.bytes"),
    released(SEGMENT_MS, long_from(1), WEEK_MS,
        "An append starts a new segment if the oldest record of the active segment is older than this, in milliseconds.")
        .broker("log.roll.ms"),
    new(MAX_MESSAGE_BYTES, int_from(0), "1048588",
        "The largest record batch that is accepted, in bytes as sent; a value above the broker's own limit means that limit.")
        .broker("message.max.bytes").at_level_one(Number { min: 1024, max: 8 << 20 }),
    released(MIN_INSYNC_REPLICAS, int_from(1), "2",
        "With acks=all, how many replicas must be in sync; a value above the number of replicas means all replicas.")
        .same_broker_name(),
    released(TIMESTAMP_TYPE, Choice(&["CreateTime", "LogAppendTime"]), "CreateTime",
        "Whether records keep the producer's timestamps or get the broker's at append.")
        .broker("log.message.timestamp.type"),
    released(TIMESTAMP_AFTER_MAX_MS, long_from(0), "3600000",
        "Records whose producer timestamp is more than this ahead of the broker's clock are rejected, in milliseconds.")
        .broker("log.message.timestamp.after.max.ms"),
    released(TIMESTAMP_BEFORE_MAX_MS, long_from(0), UNLIMITED,
        "Records whose producer timestamp is more than this behind the broker's clock are rejected, in milliseconds.")
        .broker("log.message.timestamp.before.max.ms"),
    new(CLEANUP_POLICY, OptionalList(POLICIES), "delete",
        "What happens to old records: delete removes old segments by age and size, compact keeps the last record of each key; both may be given, and an empty list keeps everything.")
        .broker("log.cleanup.policy").at_level_one(List(POLICIES)),
    released(DELETE_RETENTION_MS, long_from(0), "86400000",
        "In a compacted topic, a tombstone is kept at least this long after the compaction that removed the records it deletes, in milliseconds.")
        .broker("log.cleaner.delete.retention.ms"),
    released(MIN_CLEANABLE_DIRTY_RATIO, Ratio, "0.5",
        "A partition is compacted once more than this fraction of the bytes in its closed segments has never been compacted.")
        .broker("log.cleaner.min.cleanable.ratio"),
    released(MIN_COMPACTION_LAG_MS, long_from(0), "0",
        "Records younger than this are not compacted, in milliseconds since their append.")
        .broker("log.cleaner.min.compaction.lag.ms"),
    released(MAX_COMPACTION_LAG_MS, long_from(1), UNLIMITED,
        "A partition is compacted regardless of its dirty ratio once an uncompacted record is older than this, in milliseconds since its append.")
        .broker("log.cleaner.max.compaction.lag.ms"),
    released(COMPRESSION_TYPE, Choice(CODECS), "producer",
        "The compression of stored batches; producer stores them as sent, which costs the broker nothing.")
        .same_broker_name(),
    released(FLUSH_MESSAGES, long_from(1), UNLIMITED,
        "The maximum number of records between syncs. If it is set, every record is synced as soon as the disk allows, which is more often; 1 requires durability=fsync.")
        .broker("log.flush.interval.messages"),
    released(FLUSH_MS, long_from(0), UNLIMITED,
        "Records are synced at least this often, in milliseconds. If it is set, every record is synced as soon as the disk allows, which is more often.")
        .broker("log.flush.interval.ms"),
    released(DURABILITY, Choice(&["fsync", "async"]), "fsync",
        "Whether an acknowledgement waits until the record is synced, or only until it is written; with async it is synced within 200 ms.")
        .same_broker_name(),
    new(DELETION_PROTECTION, Boolean, "false",
        "Whether requests to delete the topic are rejected; retention and requests to delete records still apply.")
        .same_broker_name(),
    new(UNCLEAN_LEADER_ELECTION, Boolean, "false",
        "Whether a partition with no complete replica running elects another replica, which can lose acknowledged records.")
        .same_broker_name(),
    new(KEY_SCHEMA_VALIDATION, Boolean, "false",
        "Whether a batch is rejected unless each key is null or starts with the id of a schema in the subject TOPIC-key.")
        .needs(Schemas).hidden(),
    new(VALUE_SCHEMA_VALIDATION, Boolean, "false",
        "Whether a batch is rejected unless each value is null or starts with the id of a schema in the subject TOPIC-value.")
        .needs(Schemas).hidden(),
    new(DEAD_LETTERS_ENABLE, Boolean, "false",
        "Whether share groups may write their dead letters to the topic.")
        .needs(Kafka44Settings),
    new(LEADER_REPLICAS, Replicas, "",
        "While one of these replicas leads, its broker's leader.replication.throttled.rate limits what it sends to replicas outside the ISR; PARTITION:BROKER pairs, or *."),
    new(FOLLOWER_REPLICAS, Replicas, "",
        "While one of these replicas is outside the ISR, its broker's follower.replication.throttled.rate limits what it receives; PARTITION:BROKER pairs, or *."),
    new(TIMESTAMP_DIFFERENCE_MAX_MS, long_from(0), UNLIMITED,
        "Legacy: sets message.timestamp.before.max.ms and message.timestamp.after.max.ms, unless they are set beside it.")
        .broker("log.message.timestamp.difference.max.ms").hidden(),
    new(REMOTE_STORAGE_ENABLE, Boolean, "false",
        "Whether records are uploaded to the brokers' remote-store; a compacted topic is only backed up there, and stays complete on the brokers."),
    new(REMOTE_BACKUP_ENABLE, Boolean, "false",
        "Whether an untiered topic is backed up to the brokers' remote-store; it stays complete on the brokers. The topics of Cairn's own features are backed up unless they set this to false themselves.")
        .same_broker_name().needs(BackupPolicies).hidden(),
    new(LOCAL_RETENTION_MS, long_from(-2), "-2",
        "In a tiered topic, brokers delete uploaded segments that are older than this, in milliseconds; -2 for retention.ms, -1 for never.")
        .broker("log.local.retention.ms"),
    new(LOCAL_RETENTION_BYTES, long_from(-2), "-2",
        "In a tiered topic, brokers delete uploaded segments while a replica is larger than this, in bytes; -2 for retention.bytes, -1 for no limit.")
        .broker("log.local.retention.bytes"),
    new(REMOTE_COPY_DISABLE, Boolean, "false",
        "Whether a tiered topic's uploads and local retention are paused; its uploaded records stay readable."),
    new(REMOTE_DELETE_ON_DISABLE, Boolean, "false",
        "Whether remote.storage.enable may be turned off, which deletes the topic's records in the remote store."),
    new(REMOTE_COPY_LAG_MS, long_from(-1), "0",
        "A tiered topic's records are not uploaded before they reach this age or remote.copy.lag.bytes, in milliseconds; 0 for no delay, -1 for the local retention.")
        .broker("log.remote.copy.lag.ms").needs(Kafka44Settings),
    new(REMOTE_COPY_LAG_BYTES, long_from(-1), "-1",
        "A tiered topic's records are not uploaded before this many newer bytes follow them or they reach remote.copy.lag.ms; 0 for no delay, -1 for the local retention.")
        .broker("log.remote.copy.lag.bytes").needs(Kafka44Settings),

    new("compression.gzip.level", GzipLevel, "-1", NO_LEVEL).same_broker_name(),
    new("compression.lz4.level", Number { min: 1, max: 17 }, "9", NO_LEVEL).same_broker_name(),
    new("compression.zstd.level", Number { min: -131_072, max: 22 }, "3", NO_LEVEL).same_broker_name(),
    new("file.delete.delay.ms", long_from(0), "60000",
        "No effect: reads in progress do not need a deleted segment's file to stay.")
        .broker("log.segment.delete.delay.ms"),
    new("index.interval.bytes", int_from(0), "4096",
        "No effect: the broker's index-interval-bytes applies to all topics.")
        .broker("log.index.interval.bytes"),
    new("segment.index.bytes", int_from(4), "10485760",
        "No effect: an index grows with its segment.")
        .broker("log.index.size.max.bytes"),
    new(SEGMENT_JITTER_MS, long_from(0), "0",
        "No effect: segments roll after segment.ms without jitter.")
        .broker("log.roll.jitter.ms"),
    new("preallocate", Boolean, "false",
        "No effect: the broker always allocates disk space ahead of its writes.")
        .broker("log.preallocate"),
    new("max.decompressed.message.bytes", Number { min: 1, max: 2_147_483_639 }, "2147483639",
        "No effect: the broker's decompressed-bytes-max limits the batches of all topics.")
        .same_broker_name().needs(Kafka44Settings),
    new("internal.segment.bytes", int_from(i32::MIN as i64), "0",
        "No effect: Kafka has it for its own tests; use segment.bytes.")
        .hidden(),
    new("message.format.version", Version, "3.0-IV1",
        "No effect: batches are always stored in format v2.")
        .broker("log.message.format.version").hidden(),
    new("message.downconversion.enable", Boolean, "true",
        "No effect: every supported client reads format v2.")
        .broker("log.message.downconversion.enable").hidden(),
];
