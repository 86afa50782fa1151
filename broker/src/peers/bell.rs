//! Wakes a link's tasks. The broker's inner layers call it, so it only records the wake-up.

use cairn_replication::stream::LinkWaker;
use tokio::sync::Notify;

/// The two wakers of a link: one for records in memory, and one for records that must be read from disk.
#[derive(Debug, Default)]
pub(crate) struct LinkBell {
    hot: Notify,
    cold: Notify,
}

impl LinkBell {
    /// Waits for a wake-up, or returns immediately if one came since the last call. Cancel-safe.
    pub(crate) async fn rung(&self) {
        self.hot.notified().await;
    }

    /// Like `rung`, for disk reads.
    pub(crate) async fn rung_cold(&self) {
        self.cold.notified().await;
    }
}

impl LinkWaker for LinkBell {
    fn wake(&self) {
        self.hot.notify_one();
    }

    fn wake_cold(&self) {
        self.cold.notify_one();
    }
}
