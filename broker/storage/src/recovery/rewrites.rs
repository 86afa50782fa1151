//! Collects the batches that replay rewrites, so that a segment gets a few large writes.
//!
//! A write that covers part of a page must first read that page. After a reboot, a write for each batch would therefore wait for
//! one random read each.

use crate::{engine::reserve::Reserve, segment::files::SegmentFiles, state::LogState};
use cairn_base::ids::LogId;
use cairn_disk::DiskResult;
use cairn_record::StampedBatch;
use std::collections::BTreeMap;

/// Bounds the memory of one log's list. The batches' bodies are slices of the scanned journal.
const BATCHES_MAX: usize = 256;

/// For each log, the batches at the end of its active segment that its state includes and its file may lack.
#[derive(Default)]
pub(crate) struct Rewrites(BTreeMap<LogId, Vec<StampedBatch>>);

impl Rewrites {
    pub(super) fn push(&mut self, log: LogId, batch: StampedBatch) {
        self.0.entry(log).or_default().push(batch);
    }

    pub(super) fn is_full(&self, log: LogId) -> bool {
        self.0.get(&log).is_some_and(|batches| batches.len() >= BATCHES_MAX)
    }

    /// Writes a log's batches. The caller must do so before it reads the active segment, or moves its end in another way.
    pub(super) fn flush(
        &mut self,
        files: &SegmentFiles,
        reserve: &Reserve,
        log: LogId,
        state: &mut LogState,
    ) -> DiskResult<()> {
        let Some((batches, active)) = self.0.remove(&log).zip(state.segments.last_mut()) else {
            return Ok(());
        };
        let parts: Vec<&[u8]> =
            batches.iter().flat_map(|batch| -> [&[u8]; 2] { [batch.header_bytes(), batch.body()] }).collect();
        let position = active.bytes - parts.iter().map(|part| part.len() as u64).sum::<u64>();
        let open = active.file(files, log)?;
        active.writes.record(position..active.bytes, &active.open);
        reserve.with_space(|| open.file.write_at(position, &parts))
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        LogOptions, Store,
        tests::{check_all, fill, open, setup_on, small_options},
    };
    use cairn_base::ids::{LogId, Offset};
    use cairn_disk::{DiskFile, DiskResult, Interceptor, OsDisk, intercept};
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    struct SegmentWrites(Arc<AtomicUsize>);

    impl Interceptor for SegmentWrites {
        fn write_at(&self, file: &dyn DiskFile, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
            let is_segment = file.path().extension().is_some_and(|extension| extension == "log");
            self.0.fetch_add(usize::from(is_segment), Ordering::Relaxed);
            file.write_at(position, parts)
        }
    }

    #[test]
    fn interleaved_batches_are_rewritten_in_runs() {
        let directory = tempfile::tempdir().unwrap();
        let (store, _) = open(directory.path());
        let ids = [LogId(1), LogId(2)];
        let logs = ids.map(|id| store.create_log(id, Offset(0), LogOptions::default()).unwrap());
        for log in logs.iter().cycle().take(600) {
            fill(log, 1);
        }
        store.sync().unwrap();
        drop((logs, store));

        let writes = Arc::default();
        let disk = intercept(OsDisk::shared(), SegmentWrites(Arc::clone(&writes)));
        let (store, _) = Store::open(setup_on(disk, directory.path(), small_options())).unwrap();
        assert_eq!(writes.load(Ordering::Relaxed), 4);
        assert_eq!(ids.map(|id| check_all(&store.log(id).unwrap())), [300, 300]);
    }
}
