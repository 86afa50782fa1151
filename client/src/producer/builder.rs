//! [`ProducerBuilder`]: collects the options and starts a producer.

use super::{Identity, Producer, ProducerOptions, Shared, check, driver, identity};
use crate::{
    Acks, Compression, Partitioner, ProduceError,
    client_core::Handle,
    config::{BATCH_BYTES_DEFAULT, BUFFER_BYTES_DEFAULT, DELIVERY_TIMEOUT_DEFAULT},
};
use std::{sync::Arc, time::Duration};

/// Configures and creates a [`Producer`].
///
/// ```no_run
/// use cairn_client::Compression;
/// use std::time::Duration;
///
/// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
/// // Waiting for more records makes larger batches, which compress better.
/// let builder = client.producer().linger(Duration::from_millis(20));
/// let producer = builder.compression(Compression::Zstd).build().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct ProducerBuilder {
    pub(crate) client: Arc<Handle>,
    pub(crate) options: ProducerOptions,
}

impl ProducerBuilder {
    pub(crate) fn new(client: Arc<Handle>) -> Self {
        let options = ProducerOptions {
            acks: Acks::All,
            idempotent: true,
            transactional_id: None,
            linger: None,
            batch_bytes: BATCH_BYTES_DEFAULT,
            compression: Compression::None,
            partitioner: Partitioner::default(),
            buffer_bytes: BUFFER_BYTES_DEFAULT,
            delivery_timeout: DELIVERY_TIMEOUT_DEFAULT,
        };
        Self { client, options }
    }

    /// Sets the acknowledgement level. Default [`Acks::All`]. The other levels require
    /// [`idempotent(false)`](Self::idempotent).
    pub fn acks(mut self, acks: Acks) -> Self {
        self.options.acks = acks;
        self
    }

    /// Sets whether the broker deduplicates retries, so that each record is appended exactly once and in order. Default
    /// true.
    ///
    /// Without idempotence, a retry can append a record twice or out of order.
    pub fn idempotent(mut self, idempotent: bool) -> Self {
        self.options.idempotent = idempotent;
        self
    }

    /// Sets how long a batch waits for more records. By default, a record is sent immediately if its partition has no
    /// batch in flight, and otherwise waits at most 5 ms.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.options.linger = Some(linger);
        self
    }

    /// Sets the uncompressed size in bytes at which a batch is closed. Default 256 KiB. The topic's `max.message.bytes`
    /// also limits it.
    pub fn batch_bytes(mut self, batch_bytes: usize) -> Self {
        self.options.batch_bytes = batch_bytes;
        self
    }

    /// Sets the compression codec for batches. Default [`Compression::None`].
    pub fn compression(mut self, compression: Compression) -> Self {
        self.options.compression = compression;
        self
    }

    /// Sets how a record without a partition gets one. Default [`Partitioner::murmur2`].
    pub fn partitioner(mut self, partitioner: Partitioner) -> Self {
        self.options.partitioner = partitioner;
        self
    }

    /// Sets how many bytes of records may be unacknowledged before `send` waits. Default 64 MiB.
    pub fn buffer_bytes(mut self, buffer_bytes: usize) -> Self {
        self.options.buffer_bytes = buffer_bytes;
        self
    }

    /// Sets the maximum time from sending a record until it succeeds or fails. Default 2 minutes.
    ///
    /// This includes the time in the buffer. If the application can send faster than the link carries, keep
    /// [`buffer_bytes`](Self::buffer_bytes) below what the link carries in this time.
    pub fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.options.delivery_timeout = timeout;
        self
    }

    /// Creates the producer. An idempotent producer requests its producer id from a broker.
    ///
    /// # Errors
    /// Fails if the options are invalid or no broker responds within the request timeout.
    pub async fn build(self) -> Result<Producer, ProduceError> {
        let Self { client, options } = self;
        check(&options)?;
        let identity = if options.idempotent { Some(identity::allocate(&client.core).await?) } else { None };
        Ok(start(client, options, identity))
    }
}

/// Starts a producer whose options have passed [`check`].
pub(crate) fn start(client: Arc<Handle>, options: ProducerOptions, identity: Option<Identity>) -> Producer {
    let shared = Arc::new(Shared::new(Arc::clone(&client.core), options, identity));
    shared.core.spawn(driver::run(Arc::clone(&shared)));
    Producer::new(shared, client)
}
