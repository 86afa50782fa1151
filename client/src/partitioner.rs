//! Chooses the partition of a record that has none: by the hash of its key, with a function of the application, or with
//! sticky partitioning, which sends one batch's worth of bytes to each partition (KIP-794). The caller passes in random numbers.

use crate::{ProduceError, Record};
use cairn_proto::partitioning::partition_for_key;
use std::{fmt, sync::Arc};

type Choose = dyn Fn(&str, Option<&[u8]>, u32) -> Option<u32> + Send + Sync;

/// Chooses the partition of each record that does not set [`Record::partition`].
///
/// All producers of a topic must use the same partitioner, or the records of one key go to several partitions and lose their
/// order. Records without a key are spread over the partitions that have a leader, one batch at a time.
#[derive(Clone, Default)]
pub struct Partitioner(Kind);

#[derive(Clone, Default)]
enum Kind {
    #[default]
    Murmur2,
    Crc32,
    Fnv1a,
    Custom(Arc<Choose>),
}

impl fmt::Debug for Partitioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            Kind::Murmur2 => "Murmur2",
            Kind::Crc32 => "Crc32",
            Kind::Fnv1a => "Fnv1a",
            Kind::Custom(_) => "Custom",
        })
    }
}

impl Partitioner {
    /// Hashes keys as Kafka's Java client does. This is the default.
    #[must_use]
    pub fn murmur2() -> Self {
        Self(Kind::Murmur2)
    }

    /// Hashes keys as `consistent_random` does, the default of librdkafka and the clients that wrap it. An empty key counts as
    /// no key.
    #[must_use]
    pub fn crc32() -> Self {
        Self(Kind::Crc32)
    }

    /// Hashes keys as Sarama does by default, and librdkafka with `fnv1a_random`.
    #[must_use]
    pub fn fnv1a() -> Self {
        Self(Kind::Fnv1a)
    }

    /// Calls `choose` with a record's topic, its key and the topic's number of partitions. `None` spreads the record as if it
    /// had no key.
    ///
    /// The function runs in the call that sends the record. If it returns a partition that does not exist, that call fails with
    /// [`InvalidOptions`](ProduceError::InvalidOptions).
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::Partitioner;
    ///
    /// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
    /// // The first byte of a key identifies its tenant.
    /// let by_tenant = Partitioner::custom(|_topic, key, partitions| Some(u32::from(*key?.first()?) % partitions));
    /// let producer = client.producer().partitioner(by_tenant).build().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn custom(choose: impl Fn(&str, Option<&[u8]>, u32) -> Option<u32> + Send + Sync + 'static) -> Self {
        Self(Kind::Custom(Arc::new(choose)))
    }

    pub(crate) fn is_custom(&self) -> bool {
        matches!(self.0, Kind::Custom(_))
    }

    /// Returns the partition that a built-in partitioner assigns to `key`, if any.
    pub(crate) fn hash(&self, key: &[u8], partitions: u32) -> Option<u32> {
        match self.0 {
            Kind::Murmur2 => Some(partition_for_key(key, partitions)),
            Kind::Crc32 if !key.is_empty() => Some(crc32fast::hash(key) % partitions.max(1)),
            Kind::Fnv1a => Some(fnv1a(key).cast_signed().unsigned_abs() % partitions.max(1)),
            Kind::Crc32 | Kind::Custom(_) => None,
        }
    }

    /// Returns the partition that a custom partitioner chooses, if any.
    pub(crate) fn call_custom(&self, record: &Record, partitions: u32) -> Result<Option<u32>, ProduceError> {
        let Kind::Custom(choose) = &self.0 else { return Ok(None) };
        match choose(&record.topic, record.key.as_deref(), partitions) {
            Some(partition) if partition >= partitions => Err(ProduceError::InvalidOptions(format!(
                "the custom partitioner chose partition {partition}, but topic {:?} has {partitions}, numbered from 0",
                record.topic
            ))),
            chosen => Ok(chosen),
        }
    }
}

/// FNV-1a, 32 bit.
fn fnv1a(key: &[u8]) -> u32 {
    key.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

/// The sticky partitioner for records without a key. It keeps one partition for a batch's worth of bytes, so that
/// batches fill up.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StickyPartitioner {
    current: Option<u32>,
    bytes: usize,
}

impl StickyPartitioner {
    /// Returns the partition for a record of `record_bytes`, switching partitions after `switch_bytes`. `available`
    /// reports whether a partition has a leader; if none has, any partition is used. Calls `random` only when
    /// switching.
    pub(crate) fn next(
        &mut self,
        record_bytes: usize,
        switch_bytes: usize,
        partitions: u32,
        available: impl Fn(u32) -> bool,
        random: impl FnOnce() -> u32,
    ) -> u32 {
        let partitions = partitions.max(1);
        let current = match self.current {
            Some(current) if current < partitions && self.bytes < switch_bytes && available(current) => {
                current
            }
            previous => {
                self.bytes = 0;
                choose(previous, partitions, available, random())
            }
        };
        self.current = Some(current);
        self.bytes = self.bytes.saturating_add(record_bytes);
        current
    }
}

/// Picks a random partition, preferring one that has a leader and differs from the previous one.
fn choose(previous: Option<u32>, partitions: u32, available: impl Fn(u32) -> bool, random: u32) -> u32 {
    let start = random % partitions;
    let candidates = || (0..partitions).map(|step| (start.wrapping_add(step)) % partitions);
    candidates()
        .find(|candidate| available(*candidate) && Some(*candidate) != previous)
        .or_else(|| candidates().find(|candidate| available(*candidate)))
        .unwrap_or(start)
}

#[cfg(test)]
mod tests;
