//! A standalone consumer that reads all partitions from the beginning and then follows them.

use super::{Shared, WorkloadError, unread::Unread};
use crate::history::{Reader, Reading};
use cairn_client::{ConsumeError, Consumer, RecordRun, StartAt};
use std::{collections::BTreeMap, time::Duration};

/// How often an idle consumer checks whether it is done.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Builds the consumer. The returned future reads to the final offsets, or until the consumer stalls for too long after
/// sending has stopped.
pub(super) async fn start(
    shared: &Shared,
    number: u32,
) -> Result<impl Future<Output = ()> + Send + 'static, WorkloadError> {
    let topic = &*shared.options.topic;
    let consumer = shared.client.consumer().assign_all(topic).from(StartAt::Beginning).build().await?;
    let begin = |partition| {
        let from = consumer.position(topic, partition).unwrap_or(0);
        (partition, Reading::begin(Reader::Standalone(number), partition, from))
    };
    let readings = (0..shared.options.partitions).map(begin).collect();
    Ok(StandaloneConsumer { shared: shared.clone(), consumer, readings }.run())
}

struct StandaloneConsumer {
    shared: Shared,
    consumer: Consumer,
    readings: BTreeMap<u32, Reading>,
}

impl StandaloneConsumer {
    async fn run(mut self) {
        let mut progress_at = self.shared.tally.now();
        while !self.is_done() {
            match tokio::time::timeout(POLL_INTERVAL, self.consumer.next_batch()).await {
                Ok(Some(Ok(run))) => {
                    progress_at = self.shared.tally.now();
                    if let Err(error) = self.record_run(run) {
                        self.shared.tally.consumer_failed(error.to_string());
                    }
                }
                Ok(Some(Err(error))) => self.shared.tally.consumer_failed(error.to_string()),
                Ok(None) => break,
                Err(_) => {
                    let stalled_for = self.shared.tally.now().saturating_sub(progress_at);
                    if self.shared.final_offsets().is_none() {
                        progress_at = self.shared.tally.now();
                    } else if stalled_for > self.shared.options.stall_timeout {
                        break;
                    }
                }
            }
        }
        if let Some(unread) = self.shared.final_offsets().and_then(|ends| self.unread(&ends)) {
            self.shared.tally.consumer_failed(format!("stalled: {unread}"));
        }
        self.readings.into_values().for_each(|reading| self.shared.recorder.add_reading(reading));
    }

    fn is_done(&self) -> bool {
        self.shared.final_offsets().is_some_and(|ends| self.unread(&ends).is_none())
    }

    fn unread(&self, ends: &[i64]) -> Option<Unread> {
        Unread::first(self.readings.values().map(|reading| reading.read_to), ends)
    }

    fn record_run(&mut self, run: RecordRun) -> Result<(), ConsumeError> {
        let partition = run.partition_number();
        let Some(reading) = self.readings.get_mut(&partition) else { return Ok(()) };
        let next_offset = run.next_offset();
        for record in run {
            let record = record?;
            reading.record_read(record.offset, record.key.as_deref(), record.value.as_deref());
        }
        reading.read_to = reading.read_to.max(next_offset);
        if let Some(end) = self.consumer.high_watermark(&self.shared.options.topic, partition) {
            reading.record_high_watermark(end);
        }
        Ok(())
    }
}
