//! A delivered record, and the result of its acknowledgement.

use super::{
    Shared,
    state::{Delivery, LockId},
};
use crate::{ConsumedRecord, clock, retry::code_of};
use cairn_proto::v1::{AcknowledgementResult, AcknowledgementType, ErrorCode};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::sync::oneshot;

/// The longest delay that brokers accept.
const DELAY_MAX: Duration = Duration::from_secs(15 * 60);

/// One delivery of a record. The consumer renews its lock for as long as the application holds it. Dropping it releases it.
///
/// ```no_run
/// # async fn send_email(address: &str) -> std::io::Result<()> { Ok(()) }
/// use std::time::Duration;
///
/// # async fn example(message: cairn_client::QueueMessage) -> Result<(), cairn_client::Error> {
/// // Retry a job that failed, but give up on a record that can never succeed.
/// let ack = match message.record().value_str() {
///     Ok(Some(address)) => match send_email(address).await {
///         Ok(()) => message.accept(),
///         Err(_) => message.release_after(Duration::from_secs(30)),
///     },
///     Ok(None) | Err(_) => message.reject(),
/// };
/// ack.await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct QueueMessage {
    record: ConsumedRecord,
    delivery_count: u32,
    /// `None` once the message is acknowledged.
    lock: Option<LockId>,
    shared: Arc<Shared>,
}

impl QueueMessage {
    pub(super) fn new(Delivery { record, delivery_count, lock }: Delivery, shared: Arc<Shared>) -> Self {
        Self { record, delivery_count, lock: Some(lock), shared }
    }

    /// Returns the record.
    #[must_use]
    pub fn record(&self) -> &ConsumedRecord {
        &self.record
    }

    /// Returns the number of this delivery, from 1. After a leader change a number may repeat.
    #[must_use]
    pub fn delivery_count(&self) -> u32 {
        self.delivery_count
    }

    /// Marks the record as done. Once the result is `Ok`, no member receives it again.
    pub fn accept(mut self) -> Ack {
        self.acknowledge(AcknowledgementType::Accept, None)
    }

    /// Makes the record available again, after the queue's backoff. At the delivery limit this is the same as
    /// [`reject`](Self::reject).
    pub fn release(mut self) -> Ack {
        self.acknowledge(AcknowledgementType::Release, None)
    }

    /// Like [`release`](Self::release), with this delay in place of the backoff. A delay above 15 minutes counts as 15 minutes.
    pub fn release_after(mut self, delay: Duration) -> Ack {
        self.acknowledge(AcknowledgementType::Release, u32::try_from(delay.min(DELAY_MAX).as_millis()).ok())
    }

    /// Gives up on the record. The queue keeps it as a dead job until it is redriven or discarded.
    pub fn reject(mut self) -> Ack {
        self.acknowledge(AcknowledgementType::Reject, None)
    }

    /// Makes the record available again without counting this delivery. Use it only if processing never began, or a record that
    /// always fails would never reach the delivery limit.
    pub fn put_back(mut self) -> Ack {
        self.acknowledge(AcknowledgementType::Return, None)
    }

    fn acknowledge(&mut self, kind: AcknowledgementType, delay_ms: Option<u32>) -> Ack {
        let send = |lock| self.shared.state.lock().acknowledge(lock, kind, delay_ms, clock::now());
        Ack(self.lock.take().and_then(send))
    }
}

impl Drop for QueueMessage {
    fn drop(&mut self) {
        drop(self.acknowledge(AcknowledgementType::Release, None));
    }
}

/// The result of an acknowledgement. The acknowledgement is sent whether or not this future is polled, and those that are in flight
/// together share one write.
#[derive(Debug)]
#[must_use = "await it to learn whether the acknowledgement took effect, or drop it explicitly"]
pub struct Ack(Option<oneshot::Receiver<AcknowledgementResult>>);

impl Future for Ack {
    type Output = Result<(), AckError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(result) = &mut self.0 else { return Poll::Ready(Err(AckError::LockLost)) };
        Pin::new(result).poll(context).map(|result| {
            let Ok(AcknowledgementResult { error, message: reason }) = result else {
                return Err(AckError::OutcomeUnknown { reason: "the stream to the leader ended".to_owned() });
            };
            match code_of(error) {
                ErrorCode::None => Ok(()),
                ErrorCode::NotAssigned => Err(AckError::LockLost),
                ErrorCode::OutcomeUnknown | ErrorCode::Unknown => Err(AckError::OutcomeUnknown { reason }),
                code => Err(AckError::Rejected { code, reason }),
            }
        })
    }
}

/// An acknowledgement did not take effect, or its outcome is unknown. The record may be delivered again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AckError {
    /// The lock had ended, for example by a leader change. Nothing was changed.
    #[error("the record's lock had ended, so the queue may deliver the record again")]
    LockLost,
    /// The acknowledgement was sent, but not confirmed.
    #[error("the acknowledgement was not confirmed, so the queue may deliver the record again: {reason}")]
    OutcomeUnknown {
        /// Why the outcome is unknown.
        reason: String,
    },
    /// The broker rejected the acknowledgement and changed nothing.
    #[error("rejected by the broker ({code}): {reason}")]
    Rejected {
        /// The kind of rejection.
        code: ErrorCode,
        /// The broker's error message.
        reason: String,
    },
}
