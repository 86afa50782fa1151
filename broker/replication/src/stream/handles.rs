//! What the stream queues need from the layers above them: a handle to a partition, and a waker for the task that owns
//! a connection.

use super::attention::QueuedReasons;
use cairn_base::ids::{LogId, TopicPartition};

/// A cheap, cloneable reference to a partition. The queues store it and hand it back, and use only these methods.
pub(crate) trait PartitionHandle: Clone {
    fn id(&self) -> TopicPartition;
    fn log_id(&self) -> LogId;
    fn queued_reasons(&self) -> &QueuedReasons;
}

/// Notified when an end of a connection has something to send. The thread that caused the event calls it with no lock
/// held. It must not block or call back into [`Replicas`](crate::Replicas). Wake-ups may be coalesced.
pub trait StreamWaker: Send + Sync {
    /// [`ReplicaSender::next`](super::ReplicaSender::next) or
    /// [`ReplicaReceiver::report`](super::ReplicaReceiver::report) has something to return.
    fn wake(&self);
    /// [`ReplicaSender::next_cold`](super::ReplicaSender::next_cold) has something to return.
    fn wake_cold(&self) {}
}
