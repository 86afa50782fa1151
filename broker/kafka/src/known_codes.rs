//! Replaces the error codes that the clients of an API version do not know. Handlers return the codes of the latest version.
//!
//! Clients treat an unknown code as a permanent failure, and some crash on it. A code therefore has a row if an older one makes
//! the client recover, or if Kafka replaces it too. Other permanent errors, such as `INVALID_RECORD`, keep their code: an old
//! client fails either way, and a current one that sends an old version can name the cause. Codes that only follow from a newer
//! request field need no row.

use cairn_proto::kafka::{ApiKey, ErrorCode, ResponseBody};

/// One row of the table.
struct Replacement {
    api: i16,
    code: ErrorCode,
    /// The first version whose clients handle `code`.
    since: i16,
    older: ErrorCode,
}

macro_rules! replacements {
    ($($api:path { $($code:ident since $since:literal else $older:ident,)* })*) => {
        &[$($(Replacement { api: $api as i16, code: ErrorCode::$code, since: $since, older: ErrorCode::$older },)*)*]
    };
}

/// An API in this table also needs its responses in [`replace_all`].
const REPLACEMENTS: &[Replacement] = replacements! {
    ApiKey::Produce {
        KAFKA_STORAGE_ERROR since 4 else NOT_LEADER_OR_FOLLOWER,
        TRANSACTION_ABORTABLE since 11 else INVALID_TXN_STATE,
    }
    ApiKey::Fetch {
        KAFKA_STORAGE_ERROR since 6 else NOT_LEADER_OR_FOLLOWER,
        // The protocol allows it from version 11, but sarama sends that version and passes the code to its application.
        OFFSET_NOT_AVAILABLE since 12 else NOT_LEADER_OR_FOLLOWER,
    }
    ApiKey::ListOffsets {
        KAFKA_STORAGE_ERROR since 5 else NOT_LEADER_OR_FOLLOWER,
        OFFSET_NOT_AVAILABLE since 5 else LEADER_NOT_AVAILABLE,
    }
    ApiKey::Metadata {
        KAFKA_STORAGE_ERROR since 5 else LEADER_NOT_AVAILABLE,
        LISTENER_NOT_FOUND since 6 else LEADER_NOT_AVAILABLE,
    }
    ApiKey::OffsetCommit {
        STALE_MEMBER_EPOCH since 9 else ILLEGAL_GENERATION,
    }
    ApiKey::DeleteTopics {
        TOPIC_DELETION_DISABLED since 3 else INVALID_REQUEST,
    }
    ApiKey::InitProducerId {
        PRODUCER_FENCED since 4 else INVALID_PRODUCER_EPOCH,
    }
    ApiKey::OffsetForLeaderEpoch {
        KAFKA_STORAGE_ERROR since 1 else NOT_LEADER_OR_FOLLOWER,
        OFFSET_NOT_AVAILABLE since 3 else NOT_LEADER_OR_FOLLOWER,
    }
    ApiKey::AddPartitionsToTxn {
        PRODUCER_FENCED since 2 else INVALID_PRODUCER_EPOCH,
    }
    ApiKey::AddOffsetsToTxn {
        PRODUCER_FENCED since 2 else INVALID_PRODUCER_EPOCH,
    }
    ApiKey::EndTxn {
        PRODUCER_FENCED since 2 else INVALID_PRODUCER_EPOCH,
    }
    ApiKey::TxnOffsetCommit {
        // Java's producer has failed on this code up to Kafka 2.0.
        COORDINATOR_LOAD_IN_PROGRESS since 2 else COORDINATOR_NOT_AVAILABLE,
        TRANSACTION_ABORTABLE since 4 else INVALID_TXN_STATE,
    }
};

fn rows(api: i16, version: i16) -> impl Iterator<Item = &'static Replacement> {
    REPLACEMENTS.iter().filter(move |row| row.api == api && version < row.since)
}

/// Replaces one code if the clients of this version do not know it.
pub(super) fn replace(api: i16, version: i16, code: &mut ErrorCode) {
    if !code.is_none()
        && let Some(row) = rows(api, version).find(|row| row.code == *code)
    {
        *code = row.older;
    }
}

/// Replaces the codes of a response to any API but `Produce`, which is encoded separately.
pub(super) fn replace_all(api: i16, version: i16, response: &mut ResponseBody) {
    if rows(api, version).next().is_none() {
        return;
    }
    // Visits the `error_code` of each item that a path of list fields leads to.
    macro_rules! visit {
        ($item:ident) => { replace(api, version, &mut $item.error_code) };
        ($item:ident . $list:ident $(. $rest:ident)*) => {
            for item in &mut $item.$list {
                visit!(item $(. $rest)*);
            }
        };
    }
    match response {
        ResponseBody::Fetch(body) => visit!(body.responses.partitions),
        ResponseBody::ListOffsets(body) => visit!(body.topics.partitions),
        ResponseBody::Metadata(body) => {
            visit!(body.topics);
            visit!(body.topics.partitions);
        }
        ResponseBody::OffsetCommit(body) => visit!(body.topics.partitions),
        ResponseBody::DeleteTopics(body) => visit!(body.responses),
        ResponseBody::InitProducerId(body) => visit!(body),
        ResponseBody::OffsetForLeaderEpoch(body) => visit!(body.topics.partitions),
        ResponseBody::AddPartitionsToTxn(body) => visit!(body.topics.partitions),
        ResponseBody::AddOffsetsToTxn(body) => visit!(body),
        ResponseBody::EndTxn(body) => visit!(body),
        ResponseBody::TxnOffsetCommit(body) => visit!(body.topics.partitions),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::kafka::fetch::{FetchResponse, FetchableTopicResponse, PartitionData};

    #[test]
    fn fetch_gets_not_leader_until_its_version_knows_the_code() {
        let sent = |version, error_code| {
            let partitions = vec![PartitionData { error_code, ..Default::default() }];
            let responses = vec![FetchableTopicResponse { partitions, ..Default::default() }];
            let mut response = ResponseBody::Fetch(FetchResponse { responses, ..Default::default() });
            replace_all(ApiKey::Fetch.number(), version, &mut response);
            let ResponseBody::Fetch(body) = response else { unreachable!() };
            body.responses[0].partitions[0].error_code
        };
        for (code, since) in [(ErrorCode::KAFKA_STORAGE_ERROR, 6), (ErrorCode::OFFSET_NOT_AVAILABLE, 12)] {
            assert_eq!(sent(since - 1, code), ErrorCode::NOT_LEADER_OR_FOLLOWER);
            assert_eq!(sent(since, code), code);
        }
        assert_eq!(sent(4, ErrorCode::OFFSET_OUT_OF_RANGE), ErrorCode::OFFSET_OUT_OF_RANGE);
    }

    #[test]
    fn replacement_is_final_and_as_retriable_as_its_code() {
        for row in REPLACEMENTS {
            assert_eq!(row.code.retriable(), row.older.retriable(), "{}", row.code);
            assert!(rows(row.api, 0).all(|other| other.code != row.older), "{}", row.older);
        }
    }
}
