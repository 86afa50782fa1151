//! Reads one partition of a merge from its oldest records to its newest.

use super::{
    Reader, SHRINK_FACTOR, decode,
    key::read_page,
    offsets::not_committed,
    scan::{PartitionScan, Select},
};
use crate::{
    caller::{FAILOVER_TIMEOUT, off_thread},
    codec::Decoder,
    problem::Result,
};
use cairn_proto::v1::{self, read_records_request::Start};

const WINDOW_RECORDS_MAX: i64 = 10_000;
/// Each read is larger by this factor, because it decompresses whole batches however few of their records it returns.
const GROWTH: i64 = 8;

/// Reads the next records. Shrinks the window until they fit the decoder's budget.
pub(super) async fn read_window<T: Send + 'static>(
    reader: &Reader,
    decoder: Option<&Decoder>,
    mut scan: PartitionScan<T>,
    bytes_max: usize,
    select: Select<T>,
) -> Result<PartitionScan<T>> {
    loop {
        let start = scan.unread.start;
        let request = v1::ReadRecordsRequest {
            topic: reader.topic.clone(),
            partition: scan.partition,
            start: Some(Start::Offset(start)),
            last_epoch: scan.last_epoch,
            max_records: u32::try_from(scan.window_offsets).unwrap_or(u32::MAX),
            max_bytes: u32::try_from(bytes_max).unwrap_or(u32::MAX),
            wait_ms: 0,
        };
        let mut page =
            read_page(&reader.caller, reader.filter.as_deref(), request, None, FAILOVER_TIMEOUT).await?;
        if page.next_offset <= start {
            return Err(not_committed(scan.partition, start));
        }
        // A record that arrived during the merge could overtake older ones that other partitions got meanwhile.
        let end = page.next_offset.min(scan.unread.end);
        page.records.retain(|record| record.offset < end);
        let Some(decoded) = decode(decoder, page.records.iter().collect(), bytes_max).await? else {
            scan.window_offsets = (scan.window_offsets / i64::from(SHRINK_FACTOR)).max(1);
            continue;
        };
        scan.window_offsets = (scan.window_offsets * GROWTH).min(WINDOW_RECORDS_MAX);
        scan.last_epoch = page.last_epoch;
        return off_thread(move || {
            scan.accept(start..end, &page.records, &decoded, &select);
            scan
        })
        .await;
    }
}
