//! Wakes a link's tasks. The broker's inner layers call it, so it only records the wake-up.

use cairn_replication::stream::StreamWaker;
use cairn_service::wake_relay;
use std::{
    sync::Arc,
    task::{Wake, Waker},
};
use tokio::sync::Notify;

/// The two wakers of a link: one for records in memory, and one for records that must be read from disk.
#[derive(Debug, Default)]
pub(crate) struct NotifyWaker {
    hot: Arc<Hot>,
    cold: Notify,
}

#[derive(Debug, Default)]
struct Hot(Notify);

impl Wake for Hot {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl NotifyWaker {
    /// Waits for a wake-up, or returns immediately if one came since the last call. Cancel-safe.
    pub(crate) async fn notified(&self) {
        self.hot.0.notified().await;
    }

    /// Like `notified`, for disk reads.
    pub(crate) async fn notified_cold(&self) {
        self.cold.notified().await;
    }
}

impl StreamWaker for NotifyWaker {
    fn wake(&self) {
        wake_relay::wake(Waker::from(Arc::clone(&self.hot)));
    }

    fn wake_cold(&self) {
        self.cold.notify_one();
    }
}
