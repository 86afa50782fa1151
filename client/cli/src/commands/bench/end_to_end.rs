//! `cairn bench end-to-end`: measures the latency from a producer to a consumer that waits at the end of the topic. Each
//! value starts with a stamp: a run ID, which filters out other writers' records, and the record's scheduled send time.

use super::{
    args::{LoadArgs, RECORD_BYTES_DEFAULT, RateArgs},
    payload::Payloads,
    report::{Latencies, Report},
    schedule::{Schedule, Ticker},
};
use crate::support::{
    failure::Failure,
    in_flight::InFlight,
    producer_args::{AcksOption, BatchingArgs, CompressionOption, SendingArgs},
    progress::Progress,
    session::Session,
};
use bytes::{BufMut, Bytes, BytesMut};
use cairn_checker::stopwatch::Stopwatch;
use cairn_client::{
    ConsumeError, Consumer, Delivered, Delivery, ProduceError, Producer, Record, RecordRun, StartAt,
};
use clap::Args;
use std::{sync::Arc, time::Duration};

/// The size of the stamp at the start of each value.
const STAMP_BYTES: usize = 16;
/// The number of records between checks for acknowledgements.
const RECORDS_PER_ACK_CHECK: u64 = 64;
/// How long an acknowledged record may take to arrive before it counts as missing.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Arguments of `bench end-to-end`.
#[derive(Debug, Args)]
pub(crate) struct EndToEndBenchArgs {
    #[command(flatten)]
    load: LoadArgs,
    #[command(flatten)]
    rate: RateArgs,
}

/// Runs the benchmark.
pub(super) async fn run(args: &EndToEndBenchArgs, session: &Session) -> Result<Report, Failure> {
    let topic = &args.load.topic;
    let records = args.load.records;
    session.describe(topic, None).await?;
    let reader = session.another_client().await?;
    let consumer = reader.consumer().assign_all(topic).from(StartAt::End).build().await?;
    let sending = SendingArgs { acks: AcksOption::All, compression: CompressionOption::None };
    let producer = sending.producer(&session.client, BatchingArgs::default()).await?;
    let run_number = rand::random();
    let value_bytes = usize::try_from(RECORD_BYTES_DEFAULT).unwrap_or(usize::MAX);
    let sender = Sender {
        producer,
        topic: topic.as_str().into(),
        records,
        run_number,
        payloads: Payloads::new(value_bytes.saturating_sub(STAMP_BYTES), rand::random()),
        schedule: Schedule::share(args.rate.rate, 0, 1),
    };
    let stopwatch = Stopwatch::start();
    let (sent, all_sent) = tokio::sync::oneshot::channel();
    let sending = async {
        let outcome = sender.send_all(stopwatch).await;
        // The consumer may have finished already.
        let _ = sent.send(());
        outcome
    };
    let mut arrivals = Arrivals { consumer, run_number, records, arrived: 0, latencies: Latencies::new() };
    tokio::try_join!(sending, arrivals.await_all(stopwatch, all_sent))?;
    let bytes = records.saturating_mul(RECORD_BYTES_DEFAULT.into());
    Ok(Report::new(records, bytes, stopwatch.elapsed(), &arrivals.latencies))
}

fn stamped(run_number: u64, due: Duration, rest: &[u8]) -> Bytes {
    let mut value = BytesMut::with_capacity(STAMP_BYTES + rest.len());
    value.put_u64(run_number);
    value.put_u64(u64::try_from(due.as_nanos()).unwrap_or(u64::MAX));
    value.put_slice(rest);
    value.freeze()
}

/// Returns a record's scheduled send time, or `None` if the record is not from this run.
fn due_of(run_number: u64, value: &[u8]) -> Option<Duration> {
    let (stamp, _) = value.split_first_chunk::<STAMP_BYTES>()?;
    let [run, due] =
        [stamp.first_chunk::<8>()?, stamp.last_chunk::<8>()?].map(|part| u64::from_be_bytes(*part));
    (run == run_number).then(|| Duration::from_nanos(due))
}

struct Sender {
    producer: Producer,
    topic: Arc<str>,
    records: u64,
    run_number: u64,
    payloads: Payloads,
    schedule: Schedule,
}

impl Sender {
    async fn send_all(mut self, stopwatch: Stopwatch) -> Result<(), Failure> {
        let mut first_error: Option<ProduceError> = None;
        let mut on_done = |(), outcome: Result<Delivered, ProduceError>| {
            if let Err(error) = outcome {
                first_error.get_or_insert(error);
            }
        };
        let mut in_flight: InFlight<(), Delivery> = InFlight::new();
        let ticker = Ticker::start_if(self.schedule.is_rate_limited());
        for record in 0..self.records {
            let due = self.schedule.due(record);
            if let (Some(due), Some(ticker)) = (due, &ticker) {
                in_flight.drive(ticker.wait_until(stopwatch, due), &mut on_done).await;
            }
            let since = due.unwrap_or_else(|| stopwatch.elapsed());
            let value = stamped(self.run_number, since, &self.payloads.next_value());
            let send = self.producer.send(Record::to(Arc::clone(&self.topic)).value(value));
            let delivery = in_flight.drive(send, &mut on_done).await?;
            in_flight.push((), delivery);
            if (record + 1).is_multiple_of(RECORDS_PER_ACK_CHECK) {
                in_flight.complete_ready(&mut on_done).await;
                tokio::task::yield_now().await;
            }
        }
        // The deliveries report each failure.
        let _ = in_flight.drive(self.producer.flush(), &mut on_done).await;
        in_flight.complete_down_to(0, &mut on_done).await;
        first_error.map_or(Ok(()), |error| Err(error.into()))
    }
}

struct Arrivals {
    consumer: Consumer,
    run_number: u64,
    records: u64,
    arrived: u64,
    latencies: Latencies,
}

impl Arrivals {
    /// Waits for all records to arrive, at most `ARRIVAL_TIMEOUT` after the last acknowledgement.
    async fn await_all(
        &mut self,
        stopwatch: Stopwatch,
        all_sent: tokio::sync::oneshot::Receiver<()>,
    ) -> Result<(), Failure> {
        let overdue = async {
            let _ = all_sent.await;
            tokio::time::sleep(ARRIVAL_TIMEOUT).await;
        };
        tokio::pin!(overdue);
        let progress = Progress::records(self.records);
        while self.arrived < self.records {
            let run = tokio::select! {
                run = self.consumer.next_batch() => run.ok_or(ConsumeError::Closed)??,
                () = &mut overdue => return Err(self.missing()),
            };
            progress.advance(self.count(run, stopwatch.elapsed())?);
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn count(&mut self, run: RecordRun, now: Duration) -> Result<u64, ConsumeError> {
        let before = self.arrived;
        for record in run {
            let value = record?.value.unwrap_or_default();
            if let Some(due) = due_of(self.run_number, &value) {
                self.latencies.record(now.saturating_sub(due));
                self.arrived += 1;
            }
        }
        Ok(self.arrived - before)
    }

    fn missing(&self) -> Failure {
        let message = format!(
            "all {} records were acknowledged, but {} did not arrive within {} s",
            self.records,
            self.records - self.arrived,
            ARRIVAL_TIMEOUT.as_secs()
        );
        Failure::failed(message).detail("arrived", self.arrived)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamp_round_trips_and_other_values_are_ignored() {
        let value = stamped(7, Duration::from_nanos(123), b"rest");
        assert_eq!(value.len(), STAMP_BYTES + 4);
        assert_eq!(due_of(7, &value), Some(Duration::from_nanos(123)));
        assert_eq!(due_of(8, &value), None);
        assert_eq!(due_of(7, &value[..15]), None);
        assert_eq!(due_of(7, b""), None);
    }
}
