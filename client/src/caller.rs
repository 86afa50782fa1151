//! Identifies the application task that makes a call.

use std::thread::{self, ThreadId};
use tokio::task;

/// A task, or a thread that runs none, such as the one that runs `main`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    Task(task::Id),
    Thread(ThreadId),
}

impl Caller {
    pub(crate) fn current() -> Self {
        task::try_id().map_or_else(|| Self::Thread(thread::current().id()), Self::Task)
    }
}
