//! Opens the storage engine that holds the Raft log, with limits that suit metadata.

use super::flushes::Flushes;
use crate::{MetadataError, MetadataSetup, raft::codec::entry::ENTRY_BYTES_MAX};
use cairn_storage::{
    JournalOptions, LogOptions, RecoveryReport, ScrubOptions, Store, StoreOptions, StoreSetup,
    WriteBufferOptions,
};
use std::sync::Arc;

fn store_options(scrub: ScrubOptions) -> StoreOptions {
    StoreOptions {
        write_buffer: WriteBufferOptions::none(),
        journal: JournalOptions {
            ring_bytes_max: 64 << 20,
            file_bytes_first: 1 << 20,
            file_bytes_max: 8 << 20,
            group_bytes_max: 4 << 20,
            queue_bytes_max: 8 << 20,
            ..JournalOptions::default()
        },
        checkpoint_after_bytes: 8 << 20,
        allocate_bytes_max: 1 << 20,
        open_segments_max: 16,
        reserve_bytes: 1 << 20,
        reserve_for_appends: true,
        erase_segment_after: None,
        scrub,
        ..StoreOptions::default()
    }
}

pub(in crate::raft) fn log_options() -> LogOptions {
    LogOptions {
        segment_bytes: 4 << 20,
        segment_ms: None,
        retention_bytes: None,
        retention_ms: None,
        compaction: None,
        batch_bytes_max: ENTRY_BYTES_MAX + 4096,
        stamp_append_time: false,
        syncs_immediately: false,
        has_urgent_reads: true,
    }
}

pub(in crate::raft) fn open_store(
    setup: &MetadataSetup,
    flushes: &Arc<Flushes>,
) -> Result<(Store, RecoveryReport), MetadataError> {
    Ok(Store::open(StoreSetup {
        disk: Arc::clone(&setup.disk),
        path: setup.path.clone(),
        options: store_options(setup.options.scrub.clone()),
        clock: Arc::clone(&setup.clock),
        driver: setup.driver,
        listener: Arc::clone(flushes) as Arc<dyn cairn_storage::StoreListener>,
    })?)
}
