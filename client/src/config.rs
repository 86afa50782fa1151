//! Option types, their defaults, and the client's fixed limits.

use std::time::Duration;

/// Maximum in-flight batches per partition. A broker remembers this many batches per producer for deduplication.
pub(crate) const IN_FLIGHT_BATCHES_MAX: u64 = 5;
/// Default time that a batch waits for more records.
pub(crate) const LINGER_DEFAULT: Duration = Duration::from_millis(5);
/// A batch is closed when it has reached this size.
pub(crate) const BATCH_BYTES_DEFAULT: usize = 256 * 1024;
/// Default limit on the bytes of unacknowledged records. A send waits while the buffer is full.
pub(crate) const BUFFER_BYTES_DEFAULT: usize = 64 * 1024 * 1024;
/// Default time from sending a record until it must have succeeded or failed.
pub(crate) const DELIVERY_TIMEOUT_DEFAULT: Duration = Duration::from_secs(120);
/// Default limit on the bytes that brokers may push ahead of the application.
pub(crate) const FETCH_BUFFER_BYTES_DEFAULT: usize = 16 * 1024 * 1024;
/// Default timeout of one unary call.
pub(crate) const REQUEST_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// A shorter silence timeout would expire between two keepalive replies of a broker.
pub(crate) const SILENCE_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// Maximum size of a received gRPC message: one request's worth of batches plus framing.
pub(crate) const DECODED_MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum decompressed size of one batch: the highest value of the broker's `decompressed-bytes-max`.
pub(crate) const DECOMPRESSED_BATCH_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Bytes charged to the producer's buffer per record, in addition to its key, value and headers.
pub(crate) const RECORD_OVERHEAD_BYTES: usize = 64;

/// The timeouts of each connection; [`ClientBuilder`](crate::ClientBuilder) documents them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    pub(crate) connect: Duration,
    pub(crate) silence: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self { connect: Duration::from_secs(3), silence: Duration::from_millis(2500) }
    }
}

impl Timeouts {
    /// How often a live broker is made to send something. The rest of the silence timeout is left for the round trip.
    pub(crate) fn keepalive_interval(self) -> Duration {
        self.silence / 2
    }
}

/// The acknowledgement level: what must happen before a send succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Acks {
    /// Every in-sync replica holds the record durably.
    #[default]
    All,
    /// The leader has written the record. Incompatible with idempotence.
    Leader,
    /// The record was passed to the connection; the broker sends no acknowledgement. Incompatible with idempotence.
    /// Deliveries report offset -1.
    None,
}

/// Which records of transactions a consumer returns. Equivalent to Kafka's `isolation.level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Isolation {
    /// Skips the records of aborted transactions, and reads only up to the last stable offset. An open transaction
    /// therefore delays all later records in its partitions, including those of other producers.
    #[default]
    ReadCommitted,
    /// Returns every record below the high watermark, including those of open and aborted transactions.
    ReadUncommitted,
}

/// Where a consumer starts reading a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum StartAt {
    /// At the oldest available record.
    Beginning,
    /// After the newest existing record. With [`Isolation::ReadCommitted`], this is the last stable offset.
    #[default]
    End,
    /// At this offset.
    Offset(i64),
    /// This many offsets before the end, or at the beginning if the log is shorter.
    FromEnd(u64),
    /// At the first record at or after this timestamp, in milliseconds since the Unix epoch, or at the end if there is
    /// no such record.
    Timestamp(i64),
}

/// What a consumer does when its offset is outside the log. The consumer skips records only if this policy allows it.
///
/// If an operator accepts data loss, a log can also lose records that the consumer has already read. With any policy
/// other than `Error`, the consumer then resumes at the offset where the log diverges from what it read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum OutOfRange {
    /// Reports [`ConsumeError::OffsetOutOfRange`](crate::ConsumeError::OffsetOutOfRange), or
    /// [`ConsumeError::LogTruncated`](crate::ConsumeError::LogTruncated).
    #[default]
    Error,
    /// Resumes at the oldest record.
    Earliest,
    /// Resumes after the newest record.
    Latest,
}

/// Where a group consumer starts in a partition that has no committed offset, or whose committed offset is no longer in
/// the log. Equivalent to Kafka's `auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum OffsetReset {
    /// At the oldest available record, so that nothing is skipped.
    #[default]
    Earliest,
    /// After the newest record at that time.
    Latest,
    /// The consumer returns an error. It neither reads nor commits the partition until the application seeks.
    None,
}

impl std::str::FromStr for OffsetReset {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "earliest" => Ok(Self::Earliest),
            "latest" => Ok(Self::Latest),
            "none" => Ok(Self::None),
            _ => Err(format!("expected earliest, latest or none, not {text:?}")),
        }
    }
}

/// Bootstrap addresses of brokers, each `HOST:PORT`, tried in order. A string can hold several, separated by commas.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Addresses(pub(crate) Vec<String>);

impl Addresses {
    fn from_texts<'a>(texts: impl IntoIterator<Item = &'a str>) -> Self {
        let pieces = texts.into_iter().flat_map(|text| text.split(','));
        Self(pieces.map(str::trim).filter(|piece| !piece.is_empty()).map(str::to_owned).collect())
    }
}

impl From<&str> for Addresses {
    fn from(text: &str) -> Self {
        Self::from_texts([text])
    }
}

impl From<String> for Addresses {
    fn from(text: String) -> Self {
        Self::from_texts([text.as_str()])
    }
}

impl From<&String> for Addresses {
    fn from(text: &String) -> Self {
        Self::from_texts([text.as_str()])
    }
}

impl From<Vec<String>> for Addresses {
    fn from(texts: Vec<String>) -> Self {
        Self::from_texts(texts.iter().map(String::as_str))
    }
}

impl From<&[String]> for Addresses {
    fn from(texts: &[String]) -> Self {
        Self::from_texts(texts.iter().map(String::as_str))
    }
}

impl<const N: usize> From<[&str; N]> for Addresses {
    fn from(texts: [&str; N]) -> Self {
        Self::from_texts(texts)
    }
}
