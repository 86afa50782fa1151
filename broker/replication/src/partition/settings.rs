//! Translates a topic's configuration into the settings of its partitions.

use crate::{TRANSACTION_TOPIC, protocol::schema_check::SchemaRules};
use cairn_base::ids::ProducerId;
use cairn_metadata::{SCHEMAS_TOPIC, TierPolicy, TimestampType, Topic, TopicConfig, TopicLink};
use cairn_record::{Compression, RecordRules};
use cairn_storage::{CompactionOptions, LogOptions};

/// A topic's effective settings, shared by all its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) log: LogOptions,
    /// The codec for stored batches. `None` keeps the producer's.
    pub(crate) compression: Option<Compression>,
    /// Whether records may be deleted on request. If `cleanup.policy` is only `compact`, only the schema registry's
    /// repair may: the service rejects a client's request for an internal topic.
    pub(crate) deletes: bool,
    /// Whether the topic holds the transaction coordinators' decisions.
    pub(crate) holds_decisions: bool,
    /// Client timestamps further in the future are rejected. `None` if the broker sets the timestamps.
    pub(crate) timestamp_after_max_ms: Option<i64>,
    /// Client timestamps further in the past are rejected. `None` if there is no limit or the broker sets the
    /// timestamps.
    pub(crate) timestamp_before_max_ms: Option<i64>,
    /// Producers with a lower id may have written to an earlier log under this topic's name.
    pub(crate) earlier_producers_below: ProducerId,
    /// How the topic uses the remote store, if it does.
    pub(crate) tier: Option<TierPolicy>,
    /// `None` unless the topic validates schemas.
    pub(crate) schemas: Option<SchemaRules>,
    /// A leader acts on this only from its next epoch on.
    pub(crate) link: Option<TopicLink>,
}

impl Settings {
    pub(crate) fn of(
        topic: &Topic,
        config: &TopicConfig,
        tier: Option<TierPolicy>,
        earlier_producers_below: ProducerId,
    ) -> Self {
        let stamped = config.timestamp_type == TimestampType::LogAppendTime;
        let cleanup = config.cleanup;
        let compaction = cleanup.compact.then_some(CompactionOptions {
            dirty_ratio_min_millionths: config.dirty_ratio_min_millionths,
            lag_min_ms: config.compaction_lag_min_ms,
            lag_max_ms: config.compaction_lag_max_ms,
            delete_retention_ms: config.delete_retention_ms,
        });
        // A segment is compacted only once its last record has the minimum lag, so it takes no appends after the maximum.
        let lag_max_ms = config.compaction_lag_max_ms.filter(|_| cleanup.compact);
        let keys = config.validates_key_schema;
        let values = config.validates_value_schema;
        Self {
            log: LogOptions {
                segment_bytes: config.segment_bytes,
                segment_ms: Some(
                    lag_max_ms.map_or(config.segment_ms, |lag_max_ms| config.segment_ms.min(lag_max_ms)),
                ),
                retention_bytes: config.retention_bytes.filter(|_| cleanup.delete),
                retention_ms: config.retention_ms.filter(|_| cleanup.delete),
                compaction,
                batch_bytes_max: config.max_message_bytes,
                stamp_append_time: stamped,
                syncs_immediately: config.has_flush_policy,
                has_urgent_reads: topic.internal,
            },
            compression: config.compression,
            deletes: cleanup.delete || !cleanup.compact || (topic.internal && topic.name == SCHEMAS_TOPIC),
            holds_decisions: topic.internal && topic.name == TRANSACTION_TOPIC,
            timestamp_after_max_ms: (!stamped).then_some(config.timestamp_after_max_ms),
            timestamp_before_max_ms: config.timestamp_before_max_ms.filter(|_| !stamped),
            earlier_producers_below,
            tier,
            schemas: ((keys || values) && !topic.internal).then(|| SchemaRules {
                topic: topic.name.as_str().into(),
                keys,
                values,
            }),
            link: topic.link.clone(),
        }
    }

    /// Returns the topic's rules for each record of a batch that arrives at `now_ms`.
    pub(crate) fn rules(&self, now_ms: Option<i64>) -> RecordRules {
        let limit = self.timestamp_before_max_ms.zip(now_ms);
        RecordRules {
            keys_required: self.log.compaction.is_some(),
            timestamp_min_ms: limit
                .map_or(i64::MIN, |(age_max_ms, now_ms)| now_ms.saturating_sub(age_max_ms)),
        }
    }
}
