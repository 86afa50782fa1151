//! A producer's options and their validation.

use crate::{Acks, Compression, Partitioner, ProduceError, config::LINGER_DEFAULT};
use std::{sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// A producer's configuration.
#[derive(Clone, Debug)]
pub(crate) struct ProducerOptions {
    pub(crate) acks: Acks,
    pub(crate) idempotent: bool,
    pub(crate) transactional_id: Option<Arc<str>>,
    /// `None` sends immediately if the partition has no batch in flight, and otherwise lingers up to the default.
    pub(crate) linger: Option<Duration>,
    pub(crate) batch_bytes: usize,
    pub(crate) compression: Compression,
    pub(crate) partitioner: Partitioner,
    pub(crate) buffer_bytes: usize,
    pub(crate) delivery_timeout: Duration,
}

impl ProducerOptions {
    /// Returns the longest time that a batch waits for more records.
    pub(crate) fn linger_max(&self) -> Duration {
        self.linger.unwrap_or(LINGER_DEFAULT)
    }
}

pub(crate) fn check(options: &ProducerOptions) -> Result<(), ProduceError> {
    let problem = |text: String| Err(ProduceError::InvalidOptions(text));
    if options.idempotent && options.acks != Acks::All {
        return problem(format!(
            "acks {:?} is incompatible with idempotence: use Acks::All, or call idempotent(false) and accept \
             that a retry may append a record twice",
            options.acks
        ));
    }
    if !options.compression.is_enabled() {
        let codec = options.compression;
        return problem(format!("{codec} compression needs the feature `{codec}` of cairn-client"));
    }
    if options.batch_bytes == 0 {
        return problem("batch_bytes must be at least 1".to_owned());
    }
    let buffer_bytes_max = Semaphore::MAX_PERMITS.min(usize::try_from(u32::MAX).unwrap_or(usize::MAX));
    if options.buffer_bytes == 0 || options.buffer_bytes > buffer_bytes_max {
        return problem(format!(
            "buffer_bytes is {}: it must be 1 to {buffer_bytes_max}",
            options.buffer_bytes
        ));
    }
    if options.delivery_timeout <= options.linger_max() {
        return problem(format!(
            "delivery_timeout ({:?}) must be longer than linger ({:?})",
            options.delivery_timeout,
            options.linger_max()
        ));
    }
    Ok(())
}
