//! `DeleteRecords`: deletes the records before an offset or before the high watermark.

use super::Call;
use crate::{error_code::ToErrorCode as _, names::item_weight};
use cairn_base::ids::{Offset, PartitionIndex};
use cairn_proto::kafka::{
    ErrorCode,
    delete_records::{
        DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
        DeleteRecordsTopicResult,
    },
};
use cairn_service::{AdmissionError, Deletion};

/// The protocol's values for "the high watermark" and "unknown".
const HIGH_WATERMARK: i64 = -1;
const UNKNOWN: i64 = -1;

pub(super) async fn handle(
    call: &Call,
    request: DeleteRecordsRequest,
) -> Result<DeleteRecordsResponse, AdmissionError> {
    let broker = &call.shared.broker;
    let context = call.context_with_timeout(request.timeout_ms);
    let item_count =
        request.topics.iter().map(|topic| item_weight(&topic.name, topic.partitions.len())).sum();
    let checked = broker.admission().check_item_count(item_count).map_err(|rejection| rejection.code());
    let mut deletions = Vec::new();
    // Invalid partitions get an error at their position. The valid ones are processed together.
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let parse = |requested: &DeleteRecordsPartition| {
            let deletion = checked.and_then(|()| deletion(&topic.name, requested));
            (requested.partition_index, deletion.map(|deletion| deletions.push(deletion)))
        };
        let partitions: Vec<_> = topic.partitions.iter().map(parse).collect();
        topics.push((topic.name, partitions));
    }
    let mut outcomes = broker.partitions().delete_records(&context, deletions).await?.into_iter();
    let mut encode = |(partition_index, parsed): (i32, Result<(), ErrorCode>)| {
        let outcome = parsed.and_then(|()| match outcomes.next() {
            Some(outcome) => outcome.map_err(|error| error.code()),
            None => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
        });
        let (low_watermark, error_code) = match outcome {
            Ok(start) => (start.get(), ErrorCode::NONE),
            Err(error_code) => (UNKNOWN, error_code),
        };
        DeleteRecordsPartitionResult { partition_index, low_watermark, error_code }
    };
    let topics = topics.into_iter().map(|(name, partitions)| DeleteRecordsTopicResult {
        name,
        partitions: partitions.into_iter().map(&mut encode).collect(),
    });
    Ok(DeleteRecordsResponse { topics: topics.collect(), ..Default::default() })
}

fn deletion(topic: &str, requested: &DeleteRecordsPartition) -> Result<Deletion, ErrorCode> {
    let index = u32::try_from(requested.partition_index);
    let partition = index.map_err(|_negative| ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let before = match requested.offset {
        HIGH_WATERMARK => None,
        offset => Some(Offset(offset)),
    };
    Ok(Deletion { topic: topic.to_owned(), partition: PartitionIndex(partition), before })
}
