//! Replays what is left of a corrupt schemas topic, from its backup in the remote store and from the log. Every call blocks.
//!
//! The backup supplies all offsets that it has, not only the corrupt ones. It may hold a record whose tombstone compaction has
//! removed from the log.

use super::Inner;
use crate::schemas::{
    error::{Code, RegistryError},
    reader::{Leadership, Reader},
};
use cairn_base::ids::Offset;
use cairn_metadata::SCHEMAS_TOPIC;
use cairn_replication::{FetchError, Read, ReadRequest, RemoteBatches, RemoteCopyError, Residency};
use std::cell::Cell;

impl Inner {
    /// Reads the log. Offsets that only the store has count as corrupt: a load never skips them, and a repair reads the backup.
    pub(super) fn read_log(&self, request: &ReadRequest) -> Result<Read, FetchError> {
        self.host.replicas.read(request, Residency::MayBlock).map_err(|error| match error {
            FetchError::Repairing { from, to, is_from_store: true } => {
                FetchError::Damaged { from, to, detail: String::new() }
            }
            error => error,
        })
    }

    /// Replays the log without its corrupt offsets, and counts them.
    pub(super) fn scan_log(&self, leadership: Leadership) -> Result<Reader, RegistryError> {
        skipping(leadership).catch_up(&|request| self.read_log(request))
    }

    /// Like [`Self::scan_log`], but prefers the backup if it reaches the corrupt offsets.
    ///
    /// # Errors
    /// The store may have some of them and cannot be read. A repair would then replace their only copy.
    pub(super) fn scan_backup(&self, leadership: Leadership) -> Result<Reader, RegistryError> {
        let Leadership { partition, epoch, .. } = leadership;
        let replicas = &self.host.replicas;
        let log = replicas.log(partition).ok_or(RegistryError::NotLeader)?;
        let uploaded_end = self.host.images.borrow().tiering.pointer(partition).map(|pointer| pointer.end);
        if log.first_damaged().zip(uploaded_end).is_none_or(|(corrupt, end)| corrupt >= end) {
            return self.scan_log(leadership);
        }
        let backup = match replicas.remote_copy(partition, epoch) {
            Ok(backup) => backup,
            Err(RemoteCopyError::Absent { .. }) => return self.scan_log(leadership),
            Err(RemoteCopyError::Unreadable(cause)) => return Err(unreadable(&cause)),
        };
        let failure = Cell::new(None);
        let read = |request: &ReadRequest| {
            if !(log.start()..backup.end()).contains(&request.offset) {
                return self.read_log(request);
            }
            match backup.read(request.offset..backup.end()) {
                Ok(RemoteBatches { batches, next_offset, aborted }) => Ok(Read {
                    batches,
                    next_offset,
                    aborted,
                    high_watermark: next_offset,
                    last_stable_offset: next_offset,
                    log_start: log.start(),
                    leader_epoch: epoch,
                    arrival: None,
                }),
                Err(RemoteCopyError::Absent { end, .. }) => {
                    self.read_log(request).map_err(|error| ending_at(error, end))
                }
                Err(RemoteCopyError::Unreadable(cause)) => {
                    failure.set(Some(unreadable(&cause)));
                    Err(FetchError::NotAvailable)
                }
            }
        };
        let mut reader = skipping(leadership);
        reader.backup_end = backup.end();
        reader.catch_up(&read).map_err(|error| failure.take().unwrap_or(error))
    }
}

fn skipping(leadership: Leadership) -> Reader {
    let mut reader = Reader::new(leadership);
    reader.skipped = Some(0);
    reader
}

/// Ends a corrupt range of the log where the backup continues.
fn ending_at(mut error: FetchError, end: Offset) -> FetchError {
    if let FetchError::Damaged { to, .. } = &mut error {
        *to = end.min(*to);
    }
    error
}

fn unreadable(cause: &str) -> RegistryError {
    Code::NotPermitted.error(format!(
        "the backup of {SCHEMAS_TOPIC} has the corrupt offsets, but the leader cannot read it: make the remote store available, \
         and repeat the repair ({cause})"
    ))
}
