//! [`GroupConsumer::process`]: runs a handler for many records at once, and commits only those that it has finished.

mod attempts;
mod error;
mod policy;
mod runner;
mod schedule;

pub use error::{HandlerError, ProcessError};
pub use policy::ErrorPolicy;
pub use schedule::Order;

use super::GroupConsumer;
use crate::{ConsumeError, ConsumedRecord};
use attempts::{Attempts, Handler};
use std::{fmt, future::pending, sync::Arc};

const CONCURRENCY_DEFAULT: usize = 16;

impl GroupConsumer {
    /// Runs `handler` for each record, concurrently. Configure the returned [`Processor`], then call
    /// [`run_until`](Processor::run_until).
    ///
    /// Each call of the handler is a Tokio task, so handlers use all worker threads. A record is finished when its
    /// handler returns `Ok`. A partition's committed offset never passes an unfinished record.
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::{ConsumedRecord, ErrorPolicy, Order};
    ///
    /// async fn charge(order: ConsumedRecord) -> std::io::Result<()> {
    ///     println!("{:?}", order.value);
    ///     Ok(())
    /// }
    ///
    /// # async fn example(client: cairn_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let consumer = client.consumer().group("billing").topics(["orders"]).build().await?;
    /// let processor = consumer.process(charge).concurrency(64).order(Order::Key);
    /// processor.on_error(ErrorPolicy::retry(3)).run_until(tokio::signal::ctrl_c()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn process<H, F, E>(self, handler: H) -> Processor
    where
        H: Fn(ConsumedRecord) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<HandlerError>,
    {
        let handler: Handler = Arc::new(move |record| {
            let handled = handler(record);
            Box::pin(async move { handled.await.map_err(Into::into) })
        });
        Processor {
            consumer: Box::new(self),
            handler,
            concurrency: CONCURRENCY_DEFAULT,
            order: Order::default(),
            policy: ErrorPolicy::stop(),
        }
    }
}

/// A group consumer and a handler for its records, as returned by [`GroupConsumer::process`].
///
/// The processor reads ahead only to find records that may start. It pauses a partition at 1,024 waiting records or
/// 1 MiB, so a slow key or partition does not block other partitions.
///
/// When partitions are revoked, their running handlers finish and their offsets are committed before the next owner
/// starts. Their waiting records and retries are left to that owner.
#[must_use = "a processor does nothing until `run` or `run_until` is awaited"]
pub struct Processor {
    consumer: Box<GroupConsumer>,
    handler: Handler,
    concurrency: usize,
    order: Order,
    policy: ErrorPolicy,
}

impl fmt::Debug for Processor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Processor")
            .field("concurrency", &self.concurrency)
            .field("order", &self.order)
            .field("policy", &self.policy)
            .finish_non_exhaustive()
    }
}

impl Processor {
    /// Sets how many records are handled at once, including those that wait for a retry. Default 16.
    pub fn concurrency(mut self, limit: usize) -> Self {
        self.concurrency = limit;
        self
    }

    /// Sets which records are handled one after another. Default [`Order::Partition`].
    pub fn order(mut self, order: Order) -> Self {
        self.order = order;
        self
    }

    /// Sets what happens when the handler returns an error or panics. Default [`ErrorPolicy::stop`].
    pub fn on_error(mut self, policy: ErrorPolicy) -> Self {
        self.policy = policy;
        self
    }

    /// Processes records until an error occurs.
    ///
    /// # Errors
    /// See [`run_until`](Self::run_until).
    pub async fn run(self) -> Result<(), ProcessError> {
        self.run_until(pending::<()>()).await
    }

    /// Processes records until `shutdown` resolves or an error occurs. In both cases it then starts no more handlers,
    /// waits for the running ones, commits the finished records and leaves the group.
    ///
    /// # Errors
    /// Returns the first error of a record or of the consumer, or else that of the final commit. Fails immediately if
    /// the concurrency is 0 or the consumer was built with [`manual_commit`](super::GroupConsumerBuilder::manual_commit).
    ///
    /// # Cancellation
    /// Dropping the future aborts the running handlers and leaves the group without a final commit.
    pub async fn run_until(self, shutdown: impl Future) -> Result<(), ProcessError> {
        let invalid = |text: &str| Err(ConsumeError::InvalidOptions(text.to_owned()).into());
        let options = &self.consumer.shared.options;
        if options.auto_commit.is_none() {
            return invalid("`process` commits automatically: build the consumer without `manual_commit`");
        }
        if self.concurrency == 0 {
            return invalid("concurrency must be at least 1");
        }
        let attempts =
            Attempts { handler: self.handler, policy: self.policy, timeout: options.processing_timeout };
        let schedule = schedule::Schedule::new(self.order, self.concurrency);
        Box::pin(runner::run(*self.consumer, schedule, &attempts, shutdown)).await
    }
}
