//! Tests copying from a source that has an unreadable page or is shorter than expected.

use super::*;
use bytes::Bytes;
use cairn_disk::{DiskError, DiskErrorKind};
use parking_lot::Mutex;
use std::{ops::Range, path::Path};

/// An in-memory file and its unreadable byte range.
struct MemoryFile(Mutex<Vec<u8>>, Range<usize>);

impl MemoryFile {
    fn range(&self, position: u64, length: usize) -> DiskResult<Range<usize>> {
        let from = usize::try_from(position).expect("small");
        let is_lost = from < self.1.end && self.1.start < from + length;
        if is_lost { Err(self.read_error()) } else { Ok(from..from + length) }
    }

    fn read_error(&self) -> DiskError {
        let kind = DiskErrorKind::Failed;
        let path = self.path().to_path_buf();
        let detail = "lost".to_string();
        DiskError { kind, operation: "read", path, detail }
    }
}

impl DiskFile for MemoryFile {
    fn path(&self) -> &Path {
        Path::new("memory")
    }
    fn len(&self) -> DiskResult<u64> {
        Ok(self.0.lock().len() as u64)
    }
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> DiskResult<usize> {
        let range = self.range(position, buffer.len())?;
        let content = self.0.lock();
        let available = content.get(range.start..range.end.min(content.len())).unwrap_or_default();
        buffer[..available.len()].copy_from_slice(available);
        Ok(available.len())
    }
    fn write_at(&self, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        let bytes = parts.concat();
        let from = usize::try_from(position).expect("small");
        self.0.lock()[from..from + bytes.len()].copy_from_slice(&bytes);
        Ok(())
    }
    fn allocate(&self, _position: u64, _length: u64) -> DiskResult<()> {
        Ok(())
    }
    fn set_len(&self, _length: u64) -> DiskResult<()> {
        Ok(())
    }
    fn sync_data(&self) -> DiskResult<()> {
        Ok(())
    }
    fn start_writeback(&self, _position: u64, _length: u64) -> DiskResult<()> {
        Ok(())
    }
    fn block_bytes(&self) -> usize {
        PAGE_BYTES
    }
    fn slice(&self, position: u64, length: usize) -> DiskResult<Bytes> {
        Ok(Bytes::copy_from_slice(&self.0.lock()[self.range(position, length)?]))
    }
    fn is_resident(&self, _position: u64, _length: usize) -> DiskResult<bool> {
        Ok(true)
    }
    fn prefault(&self, position: u64, length: usize) -> DiskResult<()> {
        let range = self.range(position, length)?;
        if range.end <= self.0.lock().len() { Ok(()) } else { Err(self.read_error()) }
    }
}

#[test]
fn only_the_unreadable_page_is_lost() {
    let bytes = (4 << 20) + 3 * PAGE_BYTES + 100;
    let content: Vec<u8> = (0..bytes).map(|at| u8::try_from(at % 251 + 1).expect("a byte")).collect();
    for lost in [0..0, PAGE_BYTES..2 * PAGE_BYTES, bytes - 100..bytes] {
        let source = MemoryFile(Mutex::new(content.clone()), lost.clone());
        let target = MemoryFile(Mutex::new(vec![0; bytes]), 0..0);
        copy_prefix(&source, &target, bytes as u64).expect("copied");
        let mut expected = content.clone();
        expected[lost.clone()].fill(0);
        assert!(*target.0.lock() == expected, "{lost:?}");
    }
}

#[test]
fn short_source_is_padded_with_zeros() {
    let mut content = vec![7; 2 * PAGE_BYTES + 100];
    let bytes = 4 * PAGE_BYTES;
    let source = MemoryFile(Mutex::new(content.clone()), 0..0);
    let target = MemoryFile(Mutex::new(vec![0; bytes]), 0..0);
    copy_prefix(&source, &target, bytes as u64).expect("copied");
    content.resize(bytes, 0);
    assert!(*target.0.lock() == content);
}
