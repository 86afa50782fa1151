//! Validates pushed batches before the application sees them: each must be complete, have a correct checksum and be in
//! log order.

use bytes::Bytes;
use cairn_proto::record::Batch;

/// The batches of one message, or the reason why they are invalid.
pub(super) type Received = Result<Vec<Batch>, String>;

/// Splits a run of batches and checks each checksum.
pub(super) fn parse(mut bytes: Bytes) -> Received {
    let mut batches = Vec::new();
    loop {
        match Batch::split_first(&mut bytes) {
            Ok(Some(batch)) => {
                batch.check_crc().map_err(|error| error.to_string())?;
                batches.push(batch);
            }
            Ok(None) => return Ok(batches),
            Err(error) => return Err(error.to_string()),
        }
    }
}

/// Checks that the batches continue from `offset`: the first one contains it or starts after it (compaction leaves
/// gaps), and each later one starts after its predecessor. Returns the offset after the last batch.
pub(super) fn check_run(batches: &[Batch], offset: i64) -> Result<i64, String> {
    let mut next_offset = offset;
    for (position, batch) in batches.iter().enumerate() {
        let header = batch.header();
        if header.last_offset() < next_offset || (position > 0 && header.base_offset < next_offset) {
            return Err(format!(
                "received offsets {}..={}, expected {next_offset}",
                header.base_offset,
                header.last_offset()
            ));
        }
        next_offset = header.next_offset();
    }
    Ok(next_offset)
}
