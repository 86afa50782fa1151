//! Runs the metadata store's maintenance on its own thread, because it may block on the disk and must not delay votes
//! or heartbeats. When idle, the thread sleeps until the next append.

use cairn_base::clock::{Monotonic, SharedClock};
use cairn_storage::Store;
use parking_lot::Mutex;
use std::{
    io,
    sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    thread::{self, JoinHandle},
    time::Duration,
};

/// The delay before maintenance, so that a burst of appends, especially at startup, finishes first.
const MAINTENANCE_DELAY: Duration = Duration::from_millis(100);
/// Above this many journal bytes, maintenance prepares the next journal file immediately, before an append has to.
const FILLED_BYTES: u64 = 64 << 10;

/// The thread's handle. Dropping it ends the thread.
pub(in crate::raft) struct MaintenanceThread {
    wake: Mutex<Option<SyncSender<()>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl MaintenanceThread {
    pub(in crate::raft) fn start(store: Store, clock: SharedClock) -> io::Result<Self> {
        let (wake, woken) = sync_channel(1);
        let thread = thread::Builder::new()
            .name("metadata-upkeep".into())
            .spawn(move || run(&store, &clock, &woken))?;
        Ok(Self { wake: Mutex::new(Some(wake)), thread: Mutex::new(Some(thread)) })
    }

    /// Wakes the thread after an append.
    pub(in crate::raft) fn wake(&self) {
        if let Some(wake) = &*self.wake.lock() {
            // If the channel is full, a wakeup is already pending.
            let _ = wake.try_send(());
        }
    }

    /// Ends the thread and waits for it.
    pub(in crate::raft) fn stop(&self) {
        self.wake.lock().take();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            // A panic in the thread has already been reported.
            let _ = thread.join();
        }
    }
}

fn run(store: &Store, clock: &SharedClock, woken: &Receiver<()>) {
    let deadline_in = |wait: Duration| Monotonic(clock.now().0.saturating_add(wait));
    let mut due = Some(deadline_in(MAINTENANCE_DELAY));
    loop {
        let message = match due {
            Some(due) => woken.recv_timeout(due.since(clock.now())),
            None => woken.recv().or(Err(RecvTimeoutError::Disconnected)),
        };
        match message {
            Ok(()) => {
                // The store's next periodic work may be minutes away.
                let soon = deadline_in(MAINTENANCE_DELAY);
                let due = *due.insert(due.map_or(soon, |due| due.min(soon)));
                let filled = store.status().journal_bytes_uncheckpointed > FILLED_BYTES;
                if !filled && due > clock.now() {
                    continue;
                }
            }
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {}
        }
        due = store.maintain().map(deadline_in);
    }
}
