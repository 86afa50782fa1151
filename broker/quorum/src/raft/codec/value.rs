//! Extracts the single record value from a batch of the metadata log.

use super::entry::ENTRY_BYTES_MAX;
use bytes::Bytes;
use cairn_record::{Batch, DecompressLimit};

pub(in crate::raft) fn single_value(batch: &Batch) -> Result<Bytes, String> {
    let limit = DecompressLimit { bytes_max: ENTRY_BYTES_MAX + 4096 };
    let mut records = batch.records(limit).map_err(|error| error.to_string())?;
    let record = records.next().ok_or("its batch is empty")?.map_err(|error| error.to_string())?;
    if records.next().is_some() {
        return Err("its batch has more than one record".into());
    }
    record.value.ok_or_else(|| "it has no value".into())
}
