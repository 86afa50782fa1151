//! Reads the record at one offset, without waiting for records that the log does not have. Only Cairn's own tools use this module, and it
//! may change in any release.

use crate::{AdminError, Client, ConsumeError, ConsumedRecord, Consumer, Isolation, OffsetAt, RecordRun};
use std::time::Duration;

/// How long a read of existing records may wait.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// What a partition has at an offset.
#[derive(Debug)]
pub enum Stored {
    /// The record.
    Record(ConsumedRecord),
    /// The offset is before the log start, or compaction has removed its record.
    Expired,
    /// The log has not reached the offset, or has a transaction marker there.
    Absent,
    /// The batch is corrupt, as this error explains. A repair may restore it.
    Corrupt(ConsumeError),
}

/// Why [`read_at`] cannot tell what the partition has.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The lookup of the log end failed.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// The fetch failed.
    #[error(transparent)]
    Consume(#[from] ConsumeError),
}

/// Reads the record at `offset`, whatever the state of its transaction.
///
/// # Errors
/// See [`ReadError`].
pub async fn read_at(client: &Client, topic: &str, partition: u32, offset: i64) -> Result<Stored, ReadError> {
    let ends = client.admin().list_offsets(topic, &[partition], OffsetAt::Latest).await?;
    if !(0..ends.first().and_then(|end| end.offset).unwrap_or(0)).contains(&offset) {
        return Ok(Stored::Absent);
    }
    let reader = client.consumer().isolation(Isolation::ReadUncommitted).buffer_bytes(1);
    let first = async {
        let mut reader = reader.assign_at(topic, partition, offset, None).build().await?;
        let mut run = next_run(&mut reader).await?;
        let is_compacted = run.compacted_from().is_some_and(|from| from <= offset);
        Ok(match run.next().transpose()? {
            Some(record) if record.offset == offset => Stored::Record(record),
            _ if is_compacted => Stored::Expired,
            _ => Stored::Absent,
        })
    };
    match Box::pin(first).await {
        Ok(stored) => Ok(stored),
        Err(ConsumeError::OffsetOutOfRange { log_start, .. }) if offset < log_start => Ok(Stored::Expired),
        Err(error @ (ConsumeError::Damaged { .. } | ConsumeError::Corrupt { .. })) => {
            Ok(Stored::Corrupt(error))
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the next run of a reader whose position is before the log end.
///
/// # Errors
/// The fetch fails, or nothing arrives within 30 s.
pub async fn next_run(reader: &mut Consumer) -> Result<RecordRun, ConsumeError> {
    let late = ConsumeError::Unreachable(format!("no record arrived within {READ_TIMEOUT:?}"));
    tokio::time::timeout(READ_TIMEOUT, reader.next_batch())
        .await
        .or(Err(late))?
        .ok_or(ConsumeError::Closed)?
}
