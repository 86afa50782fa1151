//! Tracks the appends that wait for the metadata journal. An append completes only after the journal has synced it. The
//! journal thread reports syncs and failures here, and readers report damaged entries.

use cairn_base::{
    activity::Activity,
    ids::{LogId, Offset},
};
use cairn_metadata::MetadataFailure;
use cairn_storage::{DamagedRange, Log, StoreFailure, StoreListener};
use parking_lot::Mutex;
use std::{collections::VecDeque, io};
use tokio::sync::{Notify, oneshot, watch};

/// Waiting appends, in ascending order of the exclusive end offset that each waits for.
pub(crate) struct Flushes {
    waiting: Mutex<VecDeque<(Offset, oneshot::Sender<io::Result<()>>)>>,
    failures: watch::Sender<Option<MetadataFailure>>,
    damage: Notify,
    /// The Raft core's writes and syncs. A wait for free space is not one of them.
    pub(crate) writing: Activity,
}

impl Flushes {
    pub(crate) fn new(failures: watch::Sender<Option<MetadataFailure>>) -> Self {
        Self { waiting: Mutex::default(), failures, damage: Notify::new(), writing: Activity::default() }
    }

    /// Waits until damaged entries are reported, whether new or already known.
    pub(in crate::raft) async fn wait_for_damage(&self) {
        self.damage.notified().await;
    }

    /// Waits until the log is durable up to `end`. Fails if the store does.
    pub(in crate::raft) async fn wait_until_durable(&self, log: &Log, end: Offset) -> io::Result<()> {
        let _writing = self.writing.begin();
        let (waiter, result) = oneshot::channel();
        self.waiting.lock().push_back((end, waiter));
        // The sync may have completed or failed already.
        self.advance(log.durable());
        if let Some(failure) = log.failure() {
            return Err(io::Error::other(failure.to_string()));
        }
        result.await.map_err(io::Error::other)?
    }

    fn advance(&self, durable: Offset) {
        let mut waiting = self.waiting.lock();
        while waiting.front().is_some_and(|(end, _)| *end <= durable) {
            if let Some((_, waiter)) = waiting.pop_front() {
                // The Raft core may have stopped.
                let _ = waiter.send(Ok(()));
            }
        }
    }

    /// The failure, if there was one.
    pub(in crate::raft) fn failure(&self) -> Option<MetadataFailure> {
        self.failures.borrow().clone()
    }

    /// Records a fatal failure. Only the first one is kept, because the process is about to exit.
    pub(crate) fn fail(&self, failure: MetadataFailure) {
        self.failures.send_if_modified(|known| {
            let first = known.is_none();
            if first {
                tracing::error!("{failure}");
                *known = Some(failure);
            }
            first
        });
    }
}

impl StoreListener for Flushes {
    fn durable_advanced(&self, advances: &[(LogId, Offset)]) {
        for (_, durable) in advances {
            self.advance(*durable);
        }
    }

    fn damage_found(&self, _log: LogId, _range: &DamagedRange) {
        self.damage.notify_one();
    }

    fn store_failed(&self, failure: &StoreFailure) {
        self.fail(failure.clone().into());
        for (_, waiter) in self.waiting.lock().drain(..) {
            // The Raft core may have stopped.
            let _ = waiter.send(Err(io::Error::other(failure.to_string())));
        }
    }
}
