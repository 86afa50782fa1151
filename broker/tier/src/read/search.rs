//! Searches a tiered prefix by time. The greatest timestamps in the manifest and the indexes select the chunk to decode.

use super::{
    batches::records_since,
    items::Prefix,
    loader::{Loader, Result},
};
use crate::format::Entry;
use cairn_base::ids::Offset;
use cairn_replication::OffsetLookup;

impl Loader {
    /// Returns the first record below the local start whose timestamp is at least `timestamp_ms`.
    pub(super) async fn first_since(
        &self,
        prefix: &Prefix,
        timestamp_ms: i64,
    ) -> Result<Option<OffsetLookup>> {
        let mut offset = prefix.start;
        while let Some(located) = self.locate(prefix, offset, timestamp_ms).await?
            && located.chunk.start < prefix.local_start
        {
            let end = located.chunk.end;
            let chunk = self.chunk(prefix, located, None).await?;
            let search = move || records_since(&chunk.value.batches, offset, timestamp_ms).next();
            if let Some(found) = self.host.blocking(search).await {
                return Ok((found.offset < Some(prefix.local_start)).then_some(found));
            }
            offset = end;
        }
        Ok(None)
    }

    /// Returns the greatest timestamp in the prefix, or a negative number. The summaries of the page, object and chunk in
    /// which the log starts may describe deleted records, so the search descends into those.
    pub(super) async fn greatest_timestamp(&self, prefix: &Prefix) -> Result<i64> {
        let start = prefix.start;
        let mut greatest = -1;
        let (page, mut object) = {
            let manifest = &self.manifest(prefix).await?.value;
            (scan(&manifest.pages, start, &mut greatest), scan(&manifest.objects, start, &mut greatest))
        };
        if let Some(page) = page.filter(|page| page.max_timestamp_ms > greatest) {
            object = scan(&self.page(prefix, page).await?.value.objects, start, &mut greatest);
        }
        let Some(object) = object.filter(|object| object.max_timestamp_ms > greatest) else {
            return Ok(greatest);
        };
        for chunk in &self.index(prefix, object).await?.value.chunks {
            if chunk.start >= start {
                greatest = greatest.max(chunk.max_timestamp_ms);
            }
        }
        let Some(first) = self.locate(prefix, start, greatest.saturating_add(1)).await? else {
            return Ok(greatest);
        };
        let chunk = self.chunk(prefix, first, None).await?;
        let search = move || {
            records_since(&chunk.value.batches, start, greatest).filter_map(|found| found.timestamp_ms).max()
        };
        Ok(self.host.blocking(search).await.unwrap_or(greatest))
    }
}

/// Raises `greatest` by the entries from `start` on, and returns the entry that `start` divides.
fn scan(entries: &[Entry], start: Offset, greatest: &mut i64) -> Option<Entry> {
    let complete = entries.iter().filter(|entry| entry.start >= start);
    *greatest = complete.map(|entry| entry.max_timestamp_ms).fold(*greatest, i64::max);
    entries.iter().find(|entry| entry.start < start && start < entry.end).copied()
}
