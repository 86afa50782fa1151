//! [`QueueConsumerBuilder`]: the options of a queue's member.

use super::{QueueConsumer, Shared, state::State, task};
use crate::{ConsumeError, GroupError, client_core::Handle, clock, coordinator::Coordinator};
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Credit is granted half at a time, so a delivery has the 500 records of a Kafka client's poll.
const PREFETCH_DEFAULT: u32 = 1000;

/// Configures and creates a [`QueueConsumer`].
///
/// The lock duration, the delivery limit and the start of a new queue are the same for all members: see
/// [`Admin::alter_queue_settings`](crate::Admin::alter_queue_settings). By default a new queue starts at the oldest record.
///
/// ```no_run
/// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
/// // Each broker delivers at most 10 records ahead of this worker.
/// let queue = client.queue("workers").topics(["jobs", "urgent-jobs"]).prefetch(10).build().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct QueueConsumerBuilder {
    client: Arc<Handle>,
    group: String,
    topics: BTreeSet<String>,
    prefetch: u32,
}

impl QueueConsumerBuilder {
    pub(crate) fn new(client: Arc<Handle>, group: String) -> Self {
        Self { client, group, topics: BTreeSet::new(), prefetch: PREFETCH_DEFAULT }
    }

    /// Subscribes to these topics. A topic that does not exist yet is consumed once it is created.
    pub fn topics<T: Into<String>>(mut self, topics: impl IntoIterator<Item = T>) -> Self {
        self.topics.extend(topics.into_iter().map(Into::into));
        self
    }

    /// Sets the most records that each broker may deliver ahead of the application. Default 1,000.
    ///
    /// Within this limit the consumer prefetches what the application takes in 100 ms, so a slow worker hoards nothing. It returns
    /// a record that has waited for half a second, and that delivery does not count towards the record's limit.
    pub fn prefetch(mut self, records: u32) -> Self {
        self.prefetch = records;
        self
    }

    /// Joins the queue, which is created if it does not exist.
    ///
    /// # Errors
    /// Fails if the options are invalid, the queue rejects this member, or no coordinator responds within the request timeout.
    pub async fn build(self) -> Result<QueueConsumer, ConsumeError> {
        let invalid = |text: &str| Err(GroupError::InvalidOptions(text.to_owned()).into());
        if self.topics.is_empty() {
            return invalid("no topic is subscribed: call `topics`");
        }
        if self.prefetch == 0 {
            return invalid("prefetch must be at least 1");
        }
        let core = &self.client.core;
        let shared = Arc::new(Shared {
            coordinator: Coordinator::new(Arc::clone(core), self.group),
            member_id: uuid::Uuid::new_v4().to_string(),
            topics: self.topics.into_iter().collect(),
            state: Mutex::new(State::new(self.prefetch, clock::now())),
            changed: Notify::new(),
            ended: CancellationToken::new(),
        });
        let joined = Box::pin(task::heartbeat(&shared, 0, core.options.request_timeout)).await;
        let joined = joined.map_err(|error| shared.coordinator.queue_error(error))?;
        core.spawn(task::run(task::EndGuard(Arc::clone(&shared)), joined));
        Ok(QueueConsumer { client: self.client, shared })
    }
}
