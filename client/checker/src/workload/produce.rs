//! One producer of the workload. It sends a few records per tick, keeps many batches in flight, and records every send
//! and outcome. Even-numbered producers choose partitions round-robin; the others use a shared set of keys.

use super::{Shared, WorkloadError};
use crate::history::{Outcome, RecordId, Route, SendHandle, digest, value_of};
use cairn_client::{Compression, Delivery, ProduceError, Producer, Record};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::MissedTickBehavior,
};

const TICK: Duration = Duration::from_millis(5);
/// Small, so that many batches are in flight.
const BATCH_BYTES: usize = 2000;
const KEYS: u32 = 64;

/// A send that is waiting for its outcome.
struct Pending {
    sent_at: Duration,
    send: SendHandle,
    delivery: Delivery,
}

/// Starts a producer task and a task that collects its outcomes.
pub(super) async fn start(
    shared: &Shared,
    number: u32,
    stopped: watch::Receiver<bool>,
    tasks: &mut JoinSet<()>,
) -> Result<(), WorkloadError> {
    let codec = if number.is_multiple_of(3) { Compression::Lz4 } else { Compression::None };
    let builder = shared.client.producer().batch_bytes(BATCH_BYTES).compression(codec);
    let builder = builder.linger(Duration::from_millis(2)).delivery_timeout(shared.options.delivery_timeout);
    let producer = builder.build().await?;
    let (to_collector, pending) = mpsc::unbounded_channel();
    tasks.spawn(collect(shared.clone(), pending));
    tasks.spawn(Sender { shared: shared.clone(), number, producer, to_collector }.run(stopped));
    Ok(())
}

struct Sender {
    shared: Shared,
    number: u32,
    producer: Producer,
    to_collector: mpsc::UnboundedSender<Pending>,
}

impl Sender {
    async fn run(self, stopped: watch::Receiver<bool>) {
        let per_tick_thousandths = u128::from(self.shared.options.records_per_second) * TICK.as_millis();
        let mut owed_thousandths = 0;
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut number = 0;
        while !*stopped.borrow() {
            ticks.tick().await;
            owed_thousandths += per_tick_thousandths;
            while owed_thousandths >= 1000 {
                self.send(RecordId { producer: self.number, number }).await;
                number += 1;
                owed_thousandths -= 1000;
            }
        }
        // Deliveries that are still pending at the timeout report their own errors.
        let _ = self.producer.close(self.shared.options.delivery_timeout).await;
    }

    async fn send(&self, id: RecordId) {
        let options = &self.shared.options;
        let extra = usize::try_from(id.number).unwrap_or(0) % options.value_bytes.max(1);
        let value = value_of(id, options.value_bytes + extra);
        let record = Record::to(Arc::clone(&options.topic));
        let (route, record, key) = if self.number.is_multiple_of(2) {
            let partition = id.number % options.partitions;
            (Route::Partition(partition), record.partition(partition), None)
        } else {
            let number = id.number % KEYS;
            let key = format!("key {number}");
            (Route::Key(number), record.key(key.clone()), Some(key))
        };
        let digest = digest(key.as_ref().map(String::as_bytes), Some(&value));
        let send = self.shared.recorder.record_send(id, route, digest);
        let sent_at = self.shared.tally.now();
        self.shared.tally.sent();
        match self.producer.send(record.value(value)).await {
            // If the collector has exited, the outcome stays unknown.
            Ok(delivery) => drop(self.to_collector.send(Pending { sent_at, send, delivery })),
            Err(error) => record_failure(&self.shared, send, &error),
        }
    }
}

fn record_failure(shared: &Shared, send: SendHandle, error: &ProduceError) {
    let absent = error.nothing_appended();
    shared.recorder.record_outcome(send, if absent { Outcome::Failed } else { Outcome::Unknown });
    shared.tally.send_failed(absent, error.to_string());
}

async fn collect(shared: Shared, mut pending: mpsc::UnboundedReceiver<Pending>) {
    while let Some(Pending { sent_at, send, delivery }) = pending.recv().await {
        match delivery.await {
            Ok(delivered) => {
                let partition = delivered.partition;
                let offset = delivered.offset;
                shared.recorder.record_outcome(send, Outcome::Acknowledged { partition, offset });
                shared.tally.acknowledged(sent_at);
            }
            Err(error) => record_failure(&shared, send, &error),
        }
    }
}
