//! Derives a partition's next manifest from its newest one. Does no I/O.

use crate::format::{Entry, EpochStart, Manifest, ObjectId, Page};
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::TierPointer;
use std::collections::BTreeMap;

/// A partition's newest manifest, committed or not.
#[derive(Clone, Debug)]
pub(super) struct Head {
    pub(super) manifest: Manifest,
    /// The objects of its first page, which retention deletes next. Empty if there is no page or it is corrupt.
    pub(super) first_page: Vec<Entry>,
}

impl Head {
    pub(super) fn empty(partition: TopicPartition, id: ObjectId, is_backup: bool, start: Offset) -> Self {
        let manifest = Manifest {
            partition,
            id,
            is_backup,
            start,
            end: start,
            epochs: Vec::new(),
            pages: Vec::new(),
            objects: Vec::new(),
        };
        Self { manifest, first_page: Vec::new() }
    }

    pub(super) fn pointer(&self) -> TierPointer {
        let pointer = self.manifest.pointer();
        let oldest_timestamp_ms =
            self.first_page.first().map(|first| first.last_append_ms).or(pointer.oldest_timestamp_ms);
        TierPointer { oldest_timestamp_ms, ..pointer }
    }

    /// The number of entries that it keeps in memory.
    pub(super) fn entry_count(&self) -> usize {
        self.first_page.len() + self.manifest.pages.len() + self.manifest.objects.len()
    }

    /// Adds the object that begins at the manifest's end, with the leader epochs of its range.
    pub(super) fn append(&mut self, entry: Entry, epochs: &[(LeaderEpoch, Offset)]) {
        let manifest = &mut self.manifest;
        for &(epoch, start) in epochs {
            if start < entry.end && manifest.last_epoch().is_none_or(|last| last < epoch) {
                manifest.epochs.pop_if(|last| last.start >= start);
                manifest.epochs.push(EpochStart { epoch, start });
            }
        }
        manifest.end = entry.end;
        manifest.objects.push(entry);
    }

    /// Raises the start, and returns the objects that end at or below it. The caller has removed such pages.
    pub(super) fn trim(&mut self, start: Offset) -> Vec<Entry> {
        let manifest = &mut self.manifest;
        let mut dropped = Vec::new();
        for objects in [&mut self.first_page, &mut manifest.objects] {
            let count = objects.partition_point(|object| object.end <= start);
            dropped.extend(objects.drain(..count));
        }
        if let Some(page) = manifest.pages.first_mut() {
            *page = summary(page.id, page.index_bytes, &self.first_page).unwrap_or(*page);
        }
        if start > manifest.end {
            manifest.end = start;
            manifest.epochs = Vec::new();
        }
        let begun = manifest.epochs.partition_point(|epoch| epoch.start <= start);
        manifest.epochs.drain(..begun.saturating_sub(1));
        manifest.start = manifest.start.max(start);
        dropped
    }

    /// Puts a repaired page at the position of the one with the same offsets.
    pub(super) fn replace_page(&mut self, position: usize, page: Page) {
        let entry = summary(page.id, page.encode().len() as u64, &page.objects);
        if let Some((listed, entry)) = self.manifest.pages.get_mut(position).zip(entry) {
            *listed = entry;
        }
        if position == 0 {
            self.first_page = page.objects;
        }
    }

    /// Moves the oldest objects to a new page, if the manifest lists more than a page holds.
    pub(super) fn split_page(&mut self, page_entries: usize, id: impl FnOnce() -> ObjectId) -> Option<Page> {
        let manifest = &mut self.manifest;
        if manifest.objects.len() <= page_entries {
            return None;
        }
        // The entries of one object stay together, so that trimming sees all of them.
        let last_position: BTreeMap<_, _> =
            manifest.objects.iter().enumerate().map(|(position, entry)| (entry.id, position)).collect();
        let mut count = page_entries;
        for (position, entry) in manifest.objects.iter().enumerate() {
            if position < count {
                count = count.max(last_position.get(&entry.id)? + 1);
            }
        }
        if count == manifest.objects.len() {
            return None;
        }
        let page = Page { id: id(), objects: manifest.objects.drain(..count).collect() };
        if manifest.pages.is_empty() {
            self.first_page.clone_from(&page.objects);
        }
        manifest.pages.push(summary(page.id, page.encode().len() as u64, &page.objects)?);
        Some(page)
    }
}

/// Returns a manifest's entry for a page with these objects.
fn summary(id: ObjectId, page_bytes: u64, objects: &[Entry]) -> Option<Entry> {
    Some(Entry {
        id,
        start: objects.first()?.start,
        end: objects.last()?.end,
        bytes: Entry::stored_bytes(objects).sum(),
        index_bytes: page_bytes,
        max_timestamp_ms: objects.iter().map(|object| object.max_timestamp_ms).max()?,
        last_append_ms: objects.iter().map(|object| object.last_append_ms).max()?,
    })
}
