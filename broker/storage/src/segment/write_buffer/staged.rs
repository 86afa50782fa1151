//! Small appends that wait in memory for their commit group. *Staging* them needs no system call, so a thread that must not
//! wait for the disk can append. The committer then writes each segment's staged bytes with one call.
//!
//! Invariants:
//! * Staged bytes are in the page cache before their frames are written. Recovery therefore finds the same files as if each
//!   append had written its own batch.
//! * A read sees staged bytes without waiting for their write. A sync or any change of the file writes them first.
//! * A failed write is permanent, and its bytes stay readable.

use cairn_disk::{DiskError, DiskErrorKind, DiskFile, DiskResult};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// The most staged bytes of one file.
const STAGED_BYTES_MAX: usize = 64 << 10;
const NOTHING_STAGED: u64 = u64::MAX;

/// The end of one file that is not written yet.
pub(super) struct Staged {
    /// Held during a write, and keeps its error. Locked before `tail`.
    writing: Mutex<DiskResult<()>>,
    /// Never held during disk I/O.
    tail: Mutex<Tail>,
    /// The position of the first staged byte. Changed only under `tail`.
    from: AtomicU64,
}

#[derive(Clone, Default)]
struct Tail {
    bytes: Vec<u8>,
    /// Zeros to write after `bytes`.
    padding: &'static [u8],
}

impl Staged {
    pub(super) fn new() -> Self {
        Self { writing: Mutex::new(Ok(())), tail: Mutex::default(), from: AtomicU64::new(NOTHING_STAGED) }
    }

    /// Bytes below this position are in the file.
    pub(super) fn start(&self) -> u64 {
        self.from.load(Ordering::Acquire)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.start() == NOTHING_STAGED
    }

    /// Stages `parts` at `position`, which must be the end of the data so far. Returns `false` if they do not fit.
    pub(super) fn push(&self, position: u64, parts: &[&[u8]], padding: &'static [u8]) -> bool {
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        let mut tail = self.tail.lock();
        if tail.bytes.len() + bytes > STAGED_BYTES_MAX {
            return false;
        }
        if tail.bytes.is_empty() {
            self.from.store(position, Ordering::Release);
        }
        let end = self.start() + tail.bytes.len() as u64;
        assert!(position == end, "an append at byte {position} to staged bytes that end at {end}");
        tail.bytes.reserve(bytes);
        parts.iter().for_each(|part| tail.bytes.extend_from_slice(part));
        // Earlier padding still ends where it did.
        tail.padding =
            if padding.is_empty() { tail.padding.get(bytes..).unwrap_or_default() } else { padding };
        true
    }

    /// Writes the bytes that are staged now. More may be staged meanwhile.
    pub(super) fn write(&self, file: &dyn DiskFile) -> DiskResult<()> {
        if self.is_empty() {
            return Ok(());
        }
        let mut result = self.writing.lock();
        result.clone()?;
        // A copy, because readers need the bytes until the write has returned.
        let Tail { bytes, padding } = self.tail.lock().clone();
        if bytes.is_empty() {
            return Ok(());
        }
        let position = self.start();
        // Report a permanent failure, because a caller would treat lack of space as retryable.
        let permanent = |error| DiskError { kind: DiskErrorKind::Failed, ..error };
        *result = file.write_at(position, &[&bytes, padding]).map_err(permanent);
        result.clone()?;
        let mut tail = self.tail.lock();
        tail.bytes.drain(..bytes.len());
        if tail.bytes.is_empty() {
            *tail = Tail::default();
            self.from.store(NOTHING_STAGED, Ordering::Release);
        } else {
            self.from.store(position + bytes.len() as u64, Ordering::Release);
        }
        Ok(())
    }

    /// Returns how many bytes of a range precede the staged ones, and a copy of those that follow. Returns `None` if the range
    /// is in the file. Call it before reading the file, which a concurrent write may not have reached yet.
    pub(super) fn copy(&self, position: u64, length: usize) -> Option<(usize, Vec<u8>)> {
        if position.saturating_add(length as u64) <= self.start() {
            return None;
        }
        let tail = self.tail.lock();
        let before = usize::try_from(self.start().saturating_sub(position)).ok()?;
        let skipped = usize::try_from(position.saturating_sub(self.start())).ok()?;
        let rest = tail.bytes.get(skipped..)?;
        let count = rest.len().min(length.checked_sub(before)?);
        Some((before, rest.get(..count)?.to_vec()))
    }
}
