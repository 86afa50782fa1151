//! Wakes a link's tasks. The broker's inner layers call it, so it only records the wake-up.

use cairn_replication::stream::StreamWaker;
use tokio::sync::Notify;

/// The two wakers of a link: one for records in memory, and one for records that must be read from disk.
#[derive(Debug, Default)]
pub(crate) struct NotifyWaker {
    hot: Notify,
    cold: Notify,
}

impl NotifyWaker {
    /// Waits for a wake-up, or returns immediately if one came since the last call. Cancel-safe.
    pub(crate) async fn notified(&self) {
        self.hot.notified().await;
    }

    /// Like `notified`, for disk reads.
    pub(crate) async fn notified_cold(&self) {
        self.cold.notified().await;
    }
}

impl StreamWaker for NotifyWaker {
    fn wake(&self) {
        self.hot.notify_one();
    }

    fn wake_cold(&self) {
        self.cold.notify_one();
    }
}
