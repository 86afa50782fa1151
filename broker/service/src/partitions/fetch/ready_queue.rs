//! The subscriptions of one fetch session that have data to read. Journal and append threads fill the queue, and the
//! session's task drains it. A wake only pushes a token and notifies the task.

use cairn_replication::FetchWaker;
use parking_lot::Mutex;
use std::collections::VecDeque;
use tokio::sync::Notify;

/// A FIFO queue of tokens. A token appears at most once per registered wait.
#[derive(Debug)]
pub(crate) struct ReadyQueue<T = u64> {
    tokens: Mutex<VecDeque<T>>,
    pushed: Notify,
}

impl<T> Default for ReadyQueue<T> {
    fn default() -> Self {
        Self { tokens: Mutex::default(), pushed: Notify::new() }
    }
}

impl<T> ReadyQueue<T> {
    /// Removes the oldest token.
    pub(crate) fn pop(&self) -> Option<T> {
        self.tokens.lock().pop_front()
    }

    /// Appends a token and notifies the session.
    pub(crate) fn push(&self, token: T) {
        self.tokens.lock().push_back(token);
        self.pushed.notify_one();
    }

    /// Returns once a token has been pushed since the last wait. Cancel-safe.
    pub(crate) async fn pushed(&self) {
        self.pushed.notified().await;
    }
}

impl FetchWaker for ReadyQueue {
    fn wake(&self, token: u64) {
        self.push(token);
    }
}
