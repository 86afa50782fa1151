//! Reads the record at one offset, without waiting for records that the log does not have.

use crate::support::failure::Failure;
use cairn_client::{Client, ConsumeError, ConsumedRecord, Consumer, Isolation, OffsetAt, RecordRun};
use std::time::Duration;

/// How long a read of existing records may wait.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// What a partition has at an offset.
pub(crate) enum Stored {
    Record(ConsumedRecord),
    /// The offset is before the log start or after the end, or was compacted, or holds a transaction marker.
    Absent,
    /// The batch is corrupt, as this error explains. A repair may restore it.
    Corrupt(ConsumeError),
}

/// Reads the record at `offset`, whatever the state of its transaction.
pub(crate) async fn read_at(
    client: &Client,
    topic: &str,
    partition: u32,
    offset: i64,
) -> Result<Stored, Failure> {
    let ends = client.admin().list_offsets(topic, &[partition], OffsetAt::Latest).await?;
    if !(0..ends.first().and_then(|end| end.offset).unwrap_or(0)).contains(&offset) {
        return Ok(Stored::Absent);
    }
    let reader = client.consumer().isolation(Isolation::ReadUncommitted).buffer_bytes(1);
    let first = async {
        let mut reader = reader.assign_at(topic, partition, offset, None).build().await?;
        next_run(&mut reader).await?.next().transpose()
    };
    match Box::pin(first).await {
        Ok(Some(record)) if record.offset == offset => Ok(Stored::Record(record)),
        Ok(_) => Ok(Stored::Absent),
        Err(ConsumeError::OffsetOutOfRange { log_start, .. }) if offset < log_start => Ok(Stored::Absent),
        Err(error @ (ConsumeError::Damaged { .. } | ConsumeError::Corrupt { .. })) => {
            Ok(Stored::Corrupt(error))
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the next run of a reader whose position is before the log end.
pub(crate) async fn next_run(reader: &mut Consumer) -> Result<RecordRun, ConsumeError> {
    let late = ConsumeError::Unreachable(format!("no record arrived within {READ_TIMEOUT:?}"));
    tokio::time::timeout(READ_TIMEOUT, reader.next_batch())
        .await
        .or(Err(late))?
        .ok_or(ConsumeError::Closed)?
}
