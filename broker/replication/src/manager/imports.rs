//! The call of [`Replicas`] for imports. It never blocks, except with inline append workers.

use super::{
    Replicas,
    produce::{ImportJob, Job},
};
use crate::{ImportRequest, OnImported, ProduceError};
use std::sync::atomic::Ordering;

impl Replicas {
    /// Appends a source's batches at their own offsets, and calls `done` once they are committed. If the import
    /// [is deferred](crate::Imported::is_deferred), call [`Replicas::apply_source_start`] before repeating it.
    ///
    /// After any error but a conflict, some of the batches may be in the log.
    pub fn import(&self, request: ImportRequest, done: OnImported) {
        if self.inner.stopping.load(Ordering::Acquire) {
            return done(Err(ProduceError::ShuttingDown));
        }
        match self.inner.table.get(request.partition) {
            Some(partition) => {
                self.submit(&partition.clone(), Job::Import(ImportJob { partition, request, done }))
            }
            None => done(Err(ProduceError::UnknownPartition)),
        }
    }
}
