//! Converts protobuf fields to the broker's types. Every number is range-checked, and the error states the valid range.

use super::error_code::ToErrorCode;
use cairn_base::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_metadata::PartitionRecord;
use cairn_proto::v1::{self, ErrorCode};
use cairn_replication::Isolation;
use cairn_service::leaders::Failure;

/// A request field with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} is {given}; expected {allowed}")]
pub(super) struct InvalidField {
    pub(super) field: &'static str,
    pub(super) given: String,
    pub(super) allowed: &'static str,
}

impl ToErrorCode for InvalidField {
    fn code(&self) -> ErrorCode {
        ErrorCode::InvalidRequest
    }
}

impl From<InvalidField> for Failure {
    fn from(error: InvalidField) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

pub(super) fn invalid(field: &'static str, given: impl ToString, allowed: &'static str) -> InvalidField {
    InvalidField { field, given: given.to_string(), allowed }
}

pub(super) fn topic_partition(topic_id: &[u8], partition: u32) -> Result<TopicPartition, InvalidField> {
    let wrong = || invalid("topic_id", format!("{} bytes long", topic_id.len()), "exactly 16 bytes");
    Ok(TopicPartition {
        topic: TopicId::from_slice(topic_id).ok_or_else(wrong)?,
        partition: PartitionIndex(partition),
    })
}

/// Converts a leader epoch; -1 means unknown.
pub(super) fn epoch(field: &'static str, epoch: i32) -> Result<Option<LeaderEpoch>, InvalidField> {
    match epoch {
        -1 => Ok(None),
        0.. => Ok(Some(LeaderEpoch(epoch))),
        _ => Err(invalid(field, epoch, "-1 (unknown) or 0 to 2147483647")),
    }
}

pub(super) fn offset(field: &'static str, offset: i64) -> Result<Offset, InvalidField> {
    match offset {
        0.. => Ok(Offset(offset)),
        _ => Err(invalid(field, offset, "0 to 9223372036854775807")),
    }
}

/// Converts a count; 0 and -1 select the default.
pub(super) fn count(field: &'static str, count: i32) -> Result<Option<u32>, InvalidField> {
    match count {
        -1 | 0 => Ok(None),
        _ => u32::try_from(count)
            .map(Some)
            .map_err(|_negative| invalid(field, count, "-1 or 0 (the default), or 1 to 2147483647")),
    }
}

/// Converts a count for a response, saturating at `u32::MAX`.
pub(super) fn saturating_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

pub(super) fn isolation(given: i32) -> Result<Isolation, InvalidField> {
    match v1::Isolation::try_from(given) {
        Ok(v1::Isolation::ReadUncommitted) => Ok(Isolation::ReadUncommitted),
        Ok(v1::Isolation::ReadCommitted) => Ok(Isolation::ReadCommitted),
        Err(_) => Err(invalid("isolation", given, "0 (read uncommitted) or 1 (read committed)")),
    }
}

/// The leader's id, or -1 if there is none.
pub(super) fn leader(record: &PartitionRecord) -> i32 {
    record.leader.and_then(|leader| i32::try_from(leader.get()).ok()).unwrap_or(-1)
}
