//! `cairn bench produce`: measures acknowledged throughput and acknowledgement latency.

use super::{
    args::{ConnectionArgs, LoadArgs, RECORD_BYTES_DEFAULT, RateArgs},
    payload::Payloads,
    report::{Latencies, Report},
    schedule::{Schedule, Ticker},
};
use crate::support::{
    failure::Failure,
    in_flight::InFlight,
    producer_args::{BatchingArgs, SendingArgs},
    progress::Progress,
    session::Session,
};
use cairn_checker::stopwatch::Stopwatch;
use cairn_client::{Delivered, Delivery, ProduceError, Producer, Record};
use clap::Args;
use std::{sync::Arc, time::Duration};
use tokio::task::JoinSet;

/// The number of records between checks for acknowledgements.
const RECORDS_PER_ACK_CHECK: u64 = 64;
/// In runs with fewer records than this, every record is timed.
const TIMED_ALL_BELOW: u64 = 100_000;
/// In larger runs without a rate, one record in this many is timed, because reading the clock for each would skew the
/// result.
const TIMED_ONE_IN: u64 = 16;

/// Arguments of `bench produce`.
#[derive(Debug, Args)]
pub(crate) struct ProduceBenchArgs {
    #[command(flatten)]
    load: LoadArgs,
    /// Size of each record's value, which is random bytes
    #[arg(long, value_name = "BYTES", default_value_t = RECORD_BYTES_DEFAULT, value_parser = |text: &str| crate::support::values::size(text, 0..=16_777_216))]
    record_size: u32,
    #[command(flatten)]
    rate: RateArgs,
    #[command(flatten)]
    sending: SendingArgs,
    #[command(flatten)]
    connections: ConnectionArgs,
}

/// Runs the benchmark.
pub(super) async fn run(args: &ProduceBenchArgs, session: &Session) -> Result<Report, Failure> {
    session.describe(&args.load.topic, None).await?;
    let records = args.load.records;
    let connections = args.connections.connections;
    let rate = args.rate.rate;
    let value_bytes = usize::try_from(args.record_size).unwrap_or(usize::MAX);
    let payloads = Payloads::new(value_bytes, rand::random());
    let progress = Arc::new(Progress::records(records));
    let mut clients = Vec::new();
    let mut senders = Vec::new();
    for index in 0..connections {
        let client = if index == 0 { session.client.clone() } else { session.another_client().await? };
        senders.push(Sender {
            producer: args.sending.producer(&client, BatchingArgs::default()).await?,
            topic: args.load.topic.as_str().into(),
            records: share(records, index, connections),
            payloads: payloads.starting_at(usize::try_from(index).unwrap_or(0)),
            schedule: Schedule::share(rate, index, connections),
            timed_one_in: if rate.is_some() || records < TIMED_ALL_BELOW { 1 } else { TIMED_ONE_IN },
            progress: Arc::clone(&progress),
        });
        // Dropping a client would close its connection.
        clients.push(client);
    }
    let stopwatch = Stopwatch::start();
    let mut tasks = JoinSet::new();
    for sender in senders {
        tasks.spawn(sender.send_all(stopwatch));
    }
    let mut outcomes = Outcomes::new();
    while let Some(joined) = tasks.join_next().await {
        outcomes.add(joined.map_err(|error| Failure::failed(error.to_string()))?);
    }
    let elapsed = stopwatch.elapsed();
    outcomes.check(records)?;
    Ok(Report::new(records, records.saturating_mul(args.record_size.into()), elapsed, &outcomes.latencies))
}

/// The number of records that connection `index` sends.
fn share(records: u64, index: u64, connections: u64) -> u64 {
    records / connections + u64::from(index < records % connections)
}

/// The delivery outcomes and latencies.
#[derive(Debug)]
pub(super) struct Outcomes {
    acknowledged: u64,
    failed: u64,
    first_error: Option<ProduceError>,
    latencies: Latencies,
}

impl Outcomes {
    pub(super) fn new() -> Self {
        Self { acknowledged: 0, failed: 0, first_error: None, latencies: Latencies::new() }
    }

    fn record(
        &mut self,
        since: Option<Duration>,
        outcome: Result<Delivered, ProduceError>,
        stopwatch: Stopwatch,
    ) {
        match outcome {
            Ok(_) => {
                self.acknowledged += 1;
                if let Some(since) = since {
                    self.latencies.record(stopwatch.elapsed().saturating_sub(since));
                }
            }
            Err(error) => self.record_failure(error),
        }
    }

    fn record_failure(&mut self, error: ProduceError) {
        self.failed += 1;
        self.first_error.get_or_insert(error);
    }

    fn add(&mut self, other: Outcomes) {
        self.acknowledged += other.acknowledged;
        self.failed += other.failed;
        self.latencies.add(&other.latencies);
        self.first_error = self.first_error.take().or(other.first_error);
    }

    /// Fails if any record failed, because that invalidates the measurement.
    pub(super) fn check(&mut self, records: u64) -> Result<(), Failure> {
        if let Some(error) = self.first_error.take() {
            let failure = Failure::from(error);
            let message = format!(
                "{} of {records} records were acknowledged; first error: {}",
                self.acknowledged, failure.message
            );
            let failure = Failure { message, ..failure };
            return Err(failure.detail("acknowledged", self.acknowledged).detail("refused", self.failed));
        }
        assert_eq!(self.acknowledged, records, "every record has one outcome");
        Ok(())
    }
}

/// One connection's work.
struct Sender {
    producer: Producer,
    topic: Arc<str>,
    records: u64,
    payloads: Payloads,
    schedule: Schedule,
    timed_one_in: u64,
    progress: Arc<Progress>,
}

impl Sender {
    async fn send_all(mut self, stopwatch: Stopwatch) -> Outcomes {
        let mut outcomes = Outcomes::new();
        let mut in_flight: InFlight<Option<Duration>, Delivery> = InFlight::new();
        let ticker = Ticker::start_if(self.schedule.is_rate_limited());
        for record in 0..self.records {
            let mut on_done = |since, outcome| outcomes.record(since, outcome, stopwatch);
            let due = self.schedule.due(record);
            if let (Some(due), Some(ticker)) = (due, &ticker) {
                in_flight.drive(ticker.wait_until(stopwatch, due), &mut on_done).await;
            }
            let is_timed = record.is_multiple_of(self.timed_one_in);
            let since = is_timed.then(|| due.unwrap_or_else(|| stopwatch.elapsed()));
            let value = Record::to(Arc::clone(&self.topic)).value(self.payloads.next_value());
            match in_flight.drive(self.producer.send(value), &mut on_done).await {
                Ok(delivery) => in_flight.push(since, delivery),
                Err(error) => {
                    outcomes.record_failure(error);
                    break;
                }
            }
            if (record + 1).is_multiple_of(RECORDS_PER_ACK_CHECK) {
                in_flight.complete_ready(&mut on_done).await;
                self.progress.advance(RECORDS_PER_ACK_CHECK);
                if outcomes.failed > 0 {
                    break;
                }
                // Yield, because the connection's tasks may be waiting for this thread.
                tokio::task::yield_now().await;
            }
        }
        let mut on_done = |since, outcome| outcomes.record(since, outcome, stopwatch);
        // The deliveries report each failure.
        let _ = in_flight.drive(self.producer.flush(), &mut on_done).await;
        in_flight.complete_down_to(0, &mut on_done).await;
        outcomes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_even_and_sum_to_the_total() {
        for (records, connections) in [(10, 3), (2, 5), (1_000_000, 16)] {
            let shares: Vec<u64> = (0..connections).map(|index| share(records, index, connections)).collect();
            assert_eq!(shares.iter().sum::<u64>(), records);
            assert!(shares.iter().max().unwrap() - shares.iter().min().unwrap() <= 1);
        }
    }

    #[test]
    fn one_failed_record_invalidates_the_measurement() {
        let stopwatch = Stopwatch::start();
        let delivered = Delivered { topic: "t".into(), partition: 0, offset: 0, timestamp_ms: 0 };
        let mut outcomes = Outcomes::new();
        outcomes.record(Some(Duration::ZERO), Ok(delivered), stopwatch);
        assert!(outcomes.check(1).is_ok());
        outcomes.record(None, Err(ProduceError::Closed), stopwatch);
        let failure = outcomes.check(2).unwrap_err();
        assert!(
            failure.message.starts_with("1 of 2 records were acknowledged; first error: "),
            "{}",
            failure.message
        );
        assert_eq!(failure.details["refused"], 1);
    }
}
