//! Reads one partition of a merge from its newest records to its oldest.
//!
//! A log can only be read forwards, so the partition is read in windows that move towards its start.

use super::{
    Reader, SHRINK_FACTOR, decode,
    key::{PAGE_TIME, read_page},
    offsets::not_committed,
    scan::{PartitionScan, Select},
};
use crate::{
    caller::{FAILOVER_TIMEOUT, off_thread},
    codec::Decoder,
    problem::Result,
};
use cairn_proto::v1::{self, read_records_request::Start};
use prost::Message as _;

pub(super) const WINDOW_RECORDS_MAX: u32 = 4096;
/// A window grows by this factor while its records stay within the limits, so a gap that compaction left takes few reads.
const GROWTH: u8 = 4;

/// Shrinks the window until one response covers it, and its records fit the decoder's budget.
pub(super) async fn read_window<T: Send + 'static>(
    reader: &Reader,
    decoder: Option<&Decoder>,
    mut scan: PartitionScan<T>,
    bytes_max: usize,
    select: Select<T>,
) -> Result<PartitionScan<T>> {
    loop {
        let offsets = scan.window_offsets.min(scan.unread.end - scan.unread.start);
        let partition = scan.partition;
        let start = scan.unread.end - offsets;
        let request = v1::ReadRecordsRequest {
            topic: reader.topic.clone(),
            partition,
            start: Some(Start::Offset(start)),
            max_records: u32::try_from(offsets).unwrap_or(u32::MAX).min(WINDOW_RECORDS_MAX),
            max_bytes: u32::try_from(bytes_max).unwrap_or(u32::MAX),
            ..Default::default()
        };
        let filter = reader.filter.as_deref();
        let started = reader.caller.backend.elapsed();
        let mut page =
            read_page(&reader.caller, filter, request, Some(scan.unread.end), FAILOVER_TIMEOUT).await?;
        // A search by key returns few records, so time limits a large window.
        let has_time = filter.is_none()
            || offsets < i64::from(WINDOW_RECORDS_MAX)
            || reader.caller.backend.elapsed() < started + PAGE_TIME / u32::from(GROWTH);
        if page.next_offset >= scan.unread.end {
            page.records.retain(|record| record.offset < scan.unread.end);
            let Some(decoded) = decode(decoder, page.records.iter().collect(), bytes_max).await? else {
                scan.window_offsets = (offsets / i64::from(SHRINK_FACTOR)).max(1);
                continue;
            };
            let fits = |used: usize, limit: usize| used * usize::from(GROWTH) <= limit;
            if has_time
                && fits(page.records.len(), WINDOW_RECORDS_MAX as usize)
                && fits(page.encoded_len(), bytes_max)
            {
                scan.window_offsets = offsets.saturating_mul(GROWTH.into());
            }
            return off_thread(move || {
                scan.accept(start..scan.unread.end, &page.records, &decoded, &select);
                scan
            })
            .await;
        }
        if page.next_offset <= start {
            return Err(not_committed(partition, start));
        }
        scan.window_offsets =
            (offsets / 2).min(scan.unread.end - page.next_offset).min(page.next_offset - start);
    }
}
