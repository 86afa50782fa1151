//! [`Producer::flush`] and [`Producer::close`]: they wait for pending records, and report failures that the application has
//! not seen.

use super::{Producer, state::State};
use crate::{Acks, ProduceError};
use std::time::Duration;

impl Producer {
    /// Sends all buffered records immediately, and waits until every record queued before this call has succeeded or
    /// failed. Cancel-safe.
    ///
    /// # Errors
    /// Returns [`Undelivered`](ProduceError::Undelivered) if records have failed whose deliveries were dropped or have not
    /// been awaited yet. Each clone of the producer reports such a failure, whichever clone sent the record: to the calls in
    /// progress, or else to the next one. So tasks that flush independently need a clone each.
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::{GroupConsumer, Producer, Record};
    ///
    /// # async fn example(producer: Producer, consumer: GroupConsumer) -> Result<(), cairn_client::Error> {
    /// drop(producer.send(Record::to("invoices").value("12.50")).await?);
    /// // The input is committed only if its output is stored.
    /// producer.flush().await?;
    /// consumer.commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn flush(&self) -> Result<(), ProduceError> {
        let report = self.guard.shared.failures.begin_report(&self.report_cursor);
        self.wait_for_pending().await;
        report()
    }

    /// Rejects further records and flushes. Records still pending at the deadline fail as they do when the producer is
    /// dropped.
    ///
    /// # Errors
    /// Returns [`OutcomeUnknown`](ProduceError::OutcomeUnknown) if the deadline passes before the flush completes. Otherwise
    /// returns [`Undelivered`](ProduceError::Undelivered) if records have failed that neither their deliveries nor a
    /// [`flush`](Self::flush) have reported.
    pub async fn close(&self, deadline: Duration) -> Result<(), ProduceError> {
        let shared = &self.guard.shared;
        shared.state.lock().close();
        shared.buffer.close();
        let flushed = tokio::time::timeout(deadline, async {
            self.wait_for_pending().await;
            if shared.options.acks == Acks::None {
                // There are no acknowledgements. A broker has received everything once it closes its side of the
                // stream.
                shared.change(State::abandon);
                shared.sessions.close();
                shared.sessions.wait().await;
            }
        })
        .await;
        shared.abort();
        let reported = shared.failures.report(&shared.failures.cursor());
        if flushed.is_ok() {
            return reported;
        }
        let mut reason = format!("some records were still pending after {deadline:?}");
        if let Err(undelivered) = reported {
            reason = format!("{reason}; in all, {undelivered}");
        }
        Err(ProduceError::OutcomeUnknown { reason })
    }

    /// Sends all buffered records immediately, and waits until they have succeeded or failed.
    pub(crate) async fn wait_for_pending(&self) {
        let outcomes = self.guard.shared.change(|state, effects| {
            state.end_linger(effects);
            state.outcomes()
        });
        for outcome in outcomes {
            outcome.wait().await;
        }
    }
}
