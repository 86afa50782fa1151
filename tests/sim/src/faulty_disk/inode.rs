//! One file: its visible state, its durable state, and the unsynced page versions and lengths that may survive power
//! loss.

use super::PAGE_BYTES;
use cairn_disk::Caching;
use std::{
    collections::BTreeMap,
    ops::Range,
    path::Path,
    sync::{Arc, LazyLock, Weak},
};

/// Pages are never changed, only replaced; `None` is a hole, which reads as zeros and takes no space.
pub(super) type Page = Option<Arc<[u8; PAGE_BYTES]>>;

/// Number of unsynced versions kept per page, in addition to the durable one.
const VERSIONS_MAX: usize = 4;

static ZEROS: LazyLock<Arc<[u8; PAGE_BYTES]>> = LazyLock::new(|| Arc::new([0; PAGE_BYTES]));

/// A snapshot of a file's bytes. All bytes past `length` are zero.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    pub(super) pages: Vec<Page>,
    pub(super) length: u64,
}

/// One file.
#[derive(Debug, Default)]
pub(super) struct Inode {
    visible: Content,
    durable: Content,
    /// The states of each page since the last sync, oldest first.
    dirty: BTreeMap<usize, Vec<Page>>,
    /// The lengths since the last sync, oldest first.
    lengths: Vec<u64>,
    live_slices: Vec<(Range<u64>, Weak<()>)>,
    direct_handles: usize,
    buffered_handles: usize,
    /// Whether reads need not touch the disk.
    pub(super) resident: bool,
}

impl Content {
    fn set_page(&mut self, index: usize, page: Page) {
        if index >= self.pages.len() {
            self.pages.resize(index + 1, None);
        }
        if let Some(slot) = self.pages.get_mut(index) {
            *slot = page;
        }
    }

    fn page(&self, index: usize) -> Page {
        self.pages.get(index).cloned().flatten()
    }

    /// Zeroes the bytes past `length`. Returns the indexes of the changed pages.
    fn clear_tail(&mut self) -> Vec<usize> {
        let full_pages = page_of(self.length);
        let rest = offset_in_page(self.length);
        let mut changed = Vec::new();
        if rest > 0
            && let Some(page) = self.page(full_pages)
            && page.iter().skip(rest).any(|byte| *byte != 0)
        {
            let mut kept = *page;
            kept.iter_mut().skip(rest).for_each(|byte| *byte = 0);
            self.set_page(full_pages, Some(Arc::new(kept)));
            changed.push(full_pages);
        }
        for index in full_pages + usize::from(rest > 0)..self.pages.len() {
            if self.page(index).is_some() {
                self.set_page(index, None);
                changed.push(index);
            }
        }
        changed
    }
}

impl Inode {
    /// Creates an empty file whose pages count as resident in memory.
    pub(super) fn created() -> Self {
        Self { resident: true, ..Self::default() }
    }

    /// Creates a file from the content that survived power loss.
    pub(super) fn of(mut content: Content) -> Self {
        content.clear_tail();
        Self { visible: content.clone(), durable: content, ..Self::default() }
    }

    /// Returns a copy of the file without open handles or slices.
    pub(super) fn without_readers(&self) -> Self {
        Self {
            visible: self.visible.clone(),
            durable: self.durable.clone(),
            dirty: self.dirty.clone(),
            lengths: self.lengths.clone(),
            resident: self.resident,
            ..Self::default()
        }
    }

    pub(super) fn length(&self) -> u64 {
        self.visible.length
    }

    pub(super) fn handles(&self) -> usize {
        self.direct_handles + self.buffered_handles
    }

    /// Registers a handle. The contract forbids concurrent direct and buffered access to one file.
    pub(super) fn opened(&mut self, caching: Caching, path: &Path) {
        match caching {
            Caching::Direct => self.direct_handles += 1,
            Caching::Buffered => self.buffered_handles += 1,
        }
        let mixed = self.direct_handles > 0 && self.buffered_handles > 0;
        assert!(!mixed, "{} is open for direct and for buffered access at once", path.display());
    }

    /// Unregisters a handle.
    pub(super) fn closed(&mut self, caching: Caching) {
        match caching {
            Caching::Direct => self.direct_handles -= 1,
            Caching::Buffered => self.buffered_handles -= 1,
        }
    }

    pub(super) fn allocated_bytes(&self) -> u64 {
        (self.visible.pages.iter().filter(|page| page.is_some()).count() * PAGE_BYTES) as u64
    }

    /// Bytes that a write or an allocation of this range would take from the free space.
    pub(super) fn missing_bytes(&self, position: u64, length: u64) -> u64 {
        let missing = pages_of(position, length).filter(|index| self.visible.page(*index).is_none());
        (missing.count() * PAGE_BYTES) as u64
    }

    pub(super) fn read(&self, position: u64, buffer: &mut [u8]) -> usize {
        let available = usize::try_from(self.length().saturating_sub(position)).unwrap_or(usize::MAX);
        let count = buffer.len().min(available);
        let mut done = 0;
        while done < count {
            let at = position + done as u64;
            let index = page_of(at);
            let offset = offset_in_page(at);
            let chunk_len = (count - done).min(PAGE_BYTES - offset);
            let Some(target) = buffer.get_mut(done..done + chunk_len) else { break };
            match self.visible.pages.get(index) {
                Some(Some(page)) => {
                    target.copy_from_slice(page.get(offset..offset + chunk_len).unwrap_or_default())
                }
                _ => target.fill(0),
            }
            done += chunk_len;
        }
        count
    }

    /// Writes the affected pages for which `keeps` returns true. A failed write may apply any subset of its pages.
    pub(super) fn write(&mut self, position: u64, bytes: &[u8], mut keeps: impl FnMut() -> bool) {
        self.assert_no_live_slice(position, bytes.len() as u64, "written");
        let mut done = 0;
        while done < bytes.len() {
            let at = position + done as u64;
            let index = page_of(at);
            let offset = offset_in_page(at);
            let chunk_len = (bytes.len() - done).min(PAGE_BYTES - offset);
            if keeps() {
                let mut page = self.visible.page(index).map_or([0; PAGE_BYTES], |page| *page);
                if let (Some(target), Some(source)) =
                    (page.get_mut(offset..offset + chunk_len), bytes.get(done..done + chunk_len))
                {
                    target.copy_from_slice(source);
                }
                self.put(index, Some(Arc::new(page)));
                if at + chunk_len as u64 > self.visible.length {
                    self.visible.length = at + chunk_len as u64;
                    self.lengths.push(self.visible.length);
                }
            }
            done += chunk_len;
        }
    }

    pub(super) fn allocate(&mut self, position: u64, length: u64) {
        for index in pages_of(position, length) {
            if self.visible.page(index).is_none() {
                self.put(index, Some(Arc::clone(&ZEROS)));
            }
        }
        let end = position + length;
        if end > self.visible.length {
            self.visible.length = end;
            self.lengths.push(end);
        }
    }

    pub(super) fn set_length(&mut self, length: u64) {
        let truncated_bytes = self.visible.length.saturating_sub(length);
        self.assert_no_live_slice(length, truncated_bytes, "cut off");
        self.visible.length = length;
        self.lengths.push(length);
        for index in self.visible.clear_tail() {
            self.mark_dirty(index);
        }
    }

    fn put(&mut self, index: usize, page: Page) {
        self.visible.set_page(index, page);
        self.mark_dirty(index);
    }

    fn mark_dirty(&mut self, index: usize) {
        let versions = self.dirty.entry(index).or_default();
        if versions.len() == VERSIONS_MAX {
            versions.remove(VERSIONS_MAX / 2);
        }
        versions.push(self.visible.page(index));
    }

    pub(super) fn sync(&mut self) {
        self.flush_dirty(|_| true);
    }

    /// Applies a failed sync: any subset of the dirty pages becomes durable, all are marked clean, and readers see no
    /// difference.
    pub(super) fn lose_unsynced(&mut self, mut keeps: impl FnMut() -> bool) {
        let length = self.durable.length;
        self.flush_dirty(|_| keeps());
        if !keeps() {
            self.durable.length = length;
        }
    }

    fn flush_dirty(&mut self, mut keeps: impl FnMut(usize) -> bool) {
        for index in std::mem::take(&mut self.dirty).into_keys() {
            if keeps(index) {
                let page = self.visible.page(index);
                self.durable.set_page(index, page);
            }
        }
        self.durable.length = self.visible.length;
        self.lengths.clear();
    }

    /// Returns the content after power loss. `choose(n)` picks one of n versions: 0 is the durable one, n − 1 the
    /// newest.
    pub(super) fn after_crash(&self, mut choose: impl FnMut(usize) -> usize) -> Content {
        let mut content = self.durable.clone();
        for (index, versions) in &self.dirty {
            if let Some(version) = choose(versions.len() + 1).checked_sub(1).and_then(|at| versions.get(at)) {
                content.set_page(*index, version.clone());
            }
        }
        if !self.lengths.is_empty()
            && let Some(length) =
                choose(self.lengths.len() + 1).checked_sub(1).and_then(|at| self.lengths.get(at))
        {
            content.length = *length;
        }
        content
    }

    pub(super) fn register_slice(&mut self, position: u64, length: usize) -> Arc<()> {
        self.live_slices.retain(|(_, alive)| alive.strong_count() > 0);
        let alive = Arc::new(());
        self.live_slices.push((position..position + length as u64, Arc::downgrade(&alive)));
        alive
    }

    fn assert_no_live_slice(&self, position: u64, length: u64, action: &str) {
        let end = position.saturating_add(length);
        let hit = self
            .live_slices
            .iter()
            .find(|(range, alive)| range.start < end && position < range.end && alive.strong_count() > 0);
        if let Some((range, _)) = hit {
            panic!(
                "bytes {range:?} were handed out to a reader, and {position}..{end} of the same file is {action}"
            );
        }
    }

    pub(super) fn flip_bit(&mut self, position: u64, bit: u8) {
        let flip = |page: &mut Page| {
            let mut bytes = page.as_ref().map_or([0; PAGE_BYTES], |page| **page);
            if let Some(byte) = bytes.get_mut(offset_in_page(position)) {
                *byte ^= 1 << (bit % 8);
            }
            *page = Some(Arc::new(bytes));
        };
        let index = page_of(position);
        let durable =
            [&mut self.visible, &mut self.durable].into_iter().filter_map(|c| c.pages.get_mut(index));
        let unsynced = self.dirty.get_mut(&index).into_iter().flatten();
        durable.chain(unsynced).for_each(flip);
    }
}

fn page_of(position: u64) -> usize {
    usize::try_from(position).unwrap_or(usize::MAX) / PAGE_BYTES
}

fn offset_in_page(position: u64) -> usize {
    usize::try_from(position).unwrap_or(usize::MAX) % PAGE_BYTES
}

fn pages_of(position: u64, length: u64) -> Range<usize> {
    page_of(position)..page_of((position + length).next_multiple_of(PAGE_BYTES as u64))
}
