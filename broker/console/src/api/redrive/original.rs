//! Reads the record that a dead letter without a trusted copy stands for.
//!
//! The hosting broker's metadata may lag, and `Records.Read` hides open and aborted transactions. An absent record therefore proves
//! little. A letter without a copy is finished only if its original lies before the log start of the very topic that it names.

use super::headers_of;
use crate::{
    caller::{Caller, topic_id_text},
    methods::READ_UNCHECKED,
    problem::{Problem, Result},
};
use cairn_proto::{
    dead_letter::{Content, Origin, Original, redrive::is_topic_deleted},
    v1::{self, ErrorCode, read_records_request::Start},
};

pub(super) async fn read_original(caller: &Caller, origin: &Origin, has_copy: bool) -> Result<Original> {
    let topic_id = current_id(caller, &origin.topic)?;
    if origin.offset < 0 || is_topic_deleted(origin, topic_id.as_deref()) {
        return Ok(not_found());
    }
    let request = v1::ReadRecordsRequest {
        topic: origin.topic.clone(),
        partition: origin.partition,
        start: Some(Start::Offset(origin.offset)),
        max_records: 1,
        max_bytes: 1,
        ..Default::default()
    };
    let page = caller.call(READ_UNCHECKED, request).await?;
    // The read names the topic, so it may have reached a new one of the same name.
    if current_id(caller, &origin.topic)? != topic_id {
        return Ok(not_found());
    }
    interpret(origin, has_copy, page)
}

fn current_id(caller: &Caller, topic: &str) -> Result<Option<String>> {
    Ok(caller.backend.routing(topic)?.map(|routing| topic_id_text(&routing.topic_id)))
}

fn not_found() -> Original {
    Original::Unknown(
        "its original was not found, and only cairn queue redrive can tell whether it is gone, so run that command first".into(),
    )
}

fn interpret(origin: &Origin, has_copy: bool, mut page: v1::ReadRecordsResponse) -> Result<Original> {
    let is_before_start = origin.offset < page.log_start_offset;
    Ok(match page.error() {
        ErrorCode::OffsetOutOfRange if is_before_start && (has_copy || origin.topic_id.is_some()) => {
            Original::Expired
        }
        ErrorCode::OffsetOutOfRange if has_copy => Original::Absent,
        ErrorCode::OffsetOutOfRange => not_found(),
        ErrorCode::Damaged => Original::Unknown(format!("cannot read its original: {}", page.message)),
        _ => {
            Problem::check(page.error, &page.message)?;
            match page.records.pop().filter(|record| record.offset == origin.offset) {
                Some(record) => {
                    let headers = headers_of(&record);
                    Original::Found(record.timestamp_ms, Content::new(record.key, record.value, &headers))
                }
                None => not_found(),
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_log_start_of_the_same_topic_proves_that_a_record_is_gone() {
        let find = |topic_id: Option<&str>, error: ErrorCode, log_start_offset: i64, offset: i64| {
            let origin =
                Origin { topic: "jobs".into(), topic_id: topic_id.map(Into::into), partition: 0, offset: 5 };
            let records = vec![v1::StoredRecord { offset, ..Default::default() }];
            let page = v1::ReadRecordsResponse {
                error: error.into(),
                log_start_offset,
                records,
                ..Default::default()
            };
            interpret(&origin, false, page)
        };
        assert!(matches!(find(Some("a"), ErrorCode::None, 0, 5), Ok(Original::Found(..))));
        assert!(matches!(find(Some("a"), ErrorCode::OffsetOutOfRange, 6, 0), Ok(Original::Expired)));
        assert!(matches!(find(None, ErrorCode::OffsetOutOfRange, 6, 0), Ok(Original::Unknown(_))));
        assert!(matches!(find(Some("a"), ErrorCode::OffsetOutOfRange, 0, 0), Ok(Original::Unknown(_))));
        assert!(matches!(find(Some("a"), ErrorCode::None, 0, 6), Ok(Original::Unknown(_))));
        assert!(find(Some("a"), ErrorCode::TimedOut, 0, 0).is_err());
    }
}
