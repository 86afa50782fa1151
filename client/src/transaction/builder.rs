//! [`TransactionalProducerBuilder`]: validates the options and registers the transactional id.

use super::{TransactionError, TransactionalProducer, responses::identity_of};
use crate::{
    client_core::Handle,
    clock,
    connection::transactions_client,
    coordinator::{Coordinator, Subject},
    producer::{self, ProducerBuilder, ProducerOptions},
};
use cairn_proto::v1::InitProducerRequest;
use std::{sync::Arc, time::Duration};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// Configures and creates a [`TransactionalProducer`].
///
/// ```no_run
/// use cairn_client::Compression;
/// use std::time::Duration;
///
/// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
/// // The options of the ordinary producer come before `transactional`.
/// let builder = client.producer().compression(Compression::Lz4).transactional("transfers-1");
/// let producer = builder.transaction_timeout(Duration::from_secs(10)).build().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct TransactionalProducerBuilder {
    client: Arc<Handle>,
    options: ProducerOptions,
    transactional_id: String,
    timeout: Duration,
}

impl ProducerBuilder {
    /// Switches to building a [`TransactionalProducer`] with this transactional id. Call it
    /// after the other options.
    ///
    /// An application instance should keep its id across restarts. Two running instances must not share one: the later
    /// instance fences the earlier.
    pub fn transactional(self, transactional_id: impl Into<String>) -> TransactionalProducerBuilder {
        TransactionalProducerBuilder::new(self.client, self.options, transactional_id.into())
    }
}

impl TransactionalProducerBuilder {
    fn new(client: Arc<Handle>, options: ProducerOptions, transactional_id: String) -> Self {
        Self { client, options, transactional_id, timeout: TIMEOUT_DEFAULT }
    }

    /// Sets how long a transaction may stay open, from its first record or offset, before the coordinator aborts it.
    /// Default 1 minute, at most the broker's `transaction-timeout-max-ms` (1 hour by default).
    ///
    /// If the application crashes and does not restart, its open transaction blocks consumers for this long.
    pub fn transaction_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Creates the producer. The coordinator fences all earlier producers with this transactional id, and aborts their
    /// open transaction.
    ///
    /// # Errors
    /// Fails if the options are invalid, the cluster rejects the id or has no transactions, or the coordinator does not
    /// respond within the request timeout.
    pub async fn build(self) -> Result<TransactionalProducer, TransactionError> {
        let Self { client, mut options, transactional_id, timeout } = self;
        let invalid = |text: &str| Err(TransactionError::InvalidOptions(text.to_owned()));
        if transactional_id.is_empty() {
            return invalid("the transactional id must not be empty");
        }
        if !options.idempotent {
            return invalid("a transactional producer must be idempotent");
        }
        if timeout < Duration::from_millis(1) {
            return invalid("transaction_timeout must be at least 1 ms");
        }
        producer::check(&options).map_err(|error| TransactionError::InvalidOptions(error.to_string()))?;
        options.transactional_id = Some(transactional_id.as_str().into());
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let coordinator =
            Coordinator::of(Arc::clone(&client.core), Subject::TransactionalId, transactional_id);
        let response = coordinator.call(clock::after(client.core.options.request_timeout), |channel| {
            let request = InitProducerRequest { transactional_id: coordinator.name.clone(), timeout_ms };
            async move { transactions_client(channel).init_producer(request).await }
        });
        let identity = identity_of(&response.await.map_err(TransactionError::of_request)?)?;
        let producer = producer::start(Arc::clone(&client), options, Some(identity));
        Ok(TransactionalProducer::new(client, coordinator, producer, identity))
    }
}
