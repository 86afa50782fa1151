//! [`QueueConsumer`]: receives single records as a member of a queue. `state` makes the decisions, and one task (`task`) runs
//! the heartbeats and a stream to each leader.

mod builder;
mod message;
mod state;
mod task;

pub use builder::QueueConsumerBuilder;
pub use message::{Ack, AckError, QueueMessage};

use crate::{
    ConsumeError,
    client_core::{Core, Handle},
    clock,
    coordinator::Coordinator,
};
use futures_core::Stream;
use parking_lot::Mutex;
use state::State;
use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// How long a dropped consumer keeps its client alive, to return its records and leave the queue.
const DROP_TIMEOUT: Duration = Duration::from_secs(2);

/// A member of a queue, which Kafka calls a share group. Create one with [`Client::queue`](crate::Client::queue).
///
/// Each record goes to one member at a time, at least once and in no particular order. A queue may have more members than
/// partitions. The consumer follows leader changes on its own.
///
/// ```no_run
/// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
/// let mut queue = client.queue("workers").topics(["jobs"]).build().await?;
/// while let Some(message) = queue.next_message().await {
///     let message = message?;
///     println!("{:?}", message.record().value_str()?);
///     message.accept().await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct QueueConsumer {
    client: Arc<Handle>,
    shared: Arc<Shared>,
}

/// What the consumer, its messages and its task share.
#[derive(Debug)]
struct Shared {
    coordinator: Coordinator,
    member_id: String,
    topics: Vec<String>,
    state: Mutex<State>,
    /// Wakes the task after a change of the assignment or the start of closing.
    changed: Notify,
    /// Cancelled when the task has ended.
    ended: CancellationToken,
}

impl Shared {
    fn core(&self) -> &Arc<Core> {
        &self.coordinator.core
    }

    fn begin_closing(&self) {
        self.state.lock().begin_closing(clock::now());
        self.changed.notify_one();
    }
}

impl QueueConsumer {
    /// Waits for the next message. Returns `None` once the membership or the client has ended.
    ///
    /// After an error about one partition the other partitions continue, and the consumer retries that one.
    ///
    /// # Cancellation
    /// The call is cancel-safe.
    pub async fn next_message(&mut self) -> Option<Result<QueueMessage, ConsumeError>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Returns the id under which the queue lists this member.
    #[must_use]
    pub fn member_id(&self) -> &str {
        &self.shared.member_id
    }

    /// Returns the prefetched records, waits up to the request timeout for the acknowledgements' results, and leaves the queue.
    ///
    /// The brokers release the messages that the application still holds, so acknowledge them first. Dropping the consumer does
    /// the same in the background.
    pub async fn close(self) {
        self.shared.begin_closing();
        self.shared.ended.cancelled().await;
    }
}

impl Stream for QueueConsumer {
    type Item = Result<QueueMessage, ConsumeError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = self.shared.state.lock().poll_next(context.waker(), clock::now());
        next.map_ok(|delivery| QueueMessage::new(delivery, Arc::clone(&self.shared)))
    }
}

impl Drop for QueueConsumer {
    fn drop(&mut self) {
        if self.shared.ended.is_cancelled() {
            return;
        }
        self.shared.begin_closing();
        let client = Arc::clone(&self.client);
        let ended = self.shared.ended.clone();
        self.client.core.spawn(async move {
            let _ = tokio::time::timeout(DROP_TIMEOUT, ended.cancelled()).await;
            drop(client);
        });
    }
}
