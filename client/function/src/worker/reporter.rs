//! Writes the worker's heartbeat and its functions' statuses to the status topic, outside any transaction.

use super::{definitions::Definitions, function::Shared};
use cairn_client::{ProduceError, Producer, Record};
use cairn_pool::{
    HEARTBEAT_INTERVAL, Heartbeat, STATUS_REFRESH_INTERVAL, heartbeat_key, status_key, status_topic,
};
use std::{convert::Infallible, time::Duration};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};

/// The shortest time between two writes of a status.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// The same, while a function waits for the write.
const AWAITED_STATUS_INTERVAL: Duration = Duration::from_millis(200);
/// How long an exiting worker waits for its last write.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Reports while the pool exists. When `finished` completes, writes the last statuses and removes the heartbeat.
pub(super) async fn run(
    shared: &Shared,
    mut definitions: watch::Receiver<Definitions>,
    finished: oneshot::Receiver<Infallible>,
) {
    let builder = shared.client.producer().idempotent(false).delivery_timeout(HEARTBEAT_INTERVAL);
    // Without idempotence this sends no request, and the options are valid.
    let Ok(producer) = builder.build().await else { return };
    let reporter = Reporter { shared, producer, topic: status_topic(&shared.options.pool) };
    tokio::select! {
        _ = finished => {}
        () = reporter.report(&mut definitions) => {}
    }
    let pool_exists = definitions.borrow().pool_exists;
    if pool_exists {
        let mut records = reporter.statuses(true);
        records.push(reporter.heartbeat());
        // If this fails, the heartbeat expires instead.
        let _ = timeout(EXIT_TIMEOUT, reporter.write(records)).await;
    }
}

struct Reporter<'a> {
    shared: &'a Shared,
    producer: Producer,
    topic: String,
}

impl Reporter<'_> {
    async fn report(&self, definitions: &mut watch::Receiver<Definitions>) {
        let heartbeat = Heartbeat { version: env!("CARGO_PKG_VERSION").to_owned() }.encode();
        let mut heartbeat_at = Instant::now();
        let mut refresh_at = Instant::now();
        let mut last_problem = String::new();
        while definitions.wait_for(|definitions| definitions.pool_exists).await.is_ok() {
            let now = Instant::now();
            let waiters = self.shared.statuses.take_waiters();
            let mut records = self.statuses(now >= refresh_at);
            let pause = if records.is_empty() { Duration::ZERO } else { STATUS_INTERVAL };
            if now >= refresh_at {
                refresh_at = now + STATUS_REFRESH_INTERVAL;
            }
            if now >= heartbeat_at {
                heartbeat_at = now + HEARTBEAT_INTERVAL;
                records.push(self.heartbeat().value(heartbeat.clone()));
            }
            let result = self.write(records).await;
            for waiter in waiters {
                // The function may have ended meanwhile.
                let _ = waiter.send(result.as_ref().copied().map_err(ToString::to_string));
            }
            match result {
                Ok(()) => {
                    last_problem.clear();
                    sleep_until(now + pause.min(AWAITED_STATUS_INTERVAL)).await;
                    let _ = timeout_at(now + pause, self.shared.statuses.awaited.notified()).await;
                    let _ = timeout_at(heartbeat_at, self.shared.statuses.changed.notified()).await;
                }
                Err(error) => {
                    heartbeat_at = now;
                    refresh_at = now;
                    sleep(STATUS_INTERVAL).await;
                    // A deployment creates the two topics one after the other, so one failure is normal.
                    if last_problem.is_empty() && matches!(error, ProduceError::UnknownTopic { .. }) {
                        last_problem = error.to_string();
                    } else {
                        let message = format!("cannot write to {}: {error}", self.topic);
                        self.shared.report_retry(&mut last_problem, message);
                    }
                }
            }
        }
    }

    /// Returns a record with the heartbeat's key and no value.
    fn heartbeat(&self) -> Record {
        Record::to(&*self.topic).key(heartbeat_key(&self.shared.options.id))
    }

    fn statuses(&self, all: bool) -> Vec<Record> {
        let record = |(function, value): (String, Vec<u8>)| {
            Record::to(&*self.topic).key(status_key(&function, &self.shared.options.id)).value(value)
        };
        self.shared.statuses.take(all).into_iter().map(record).collect()
    }

    async fn write(&self, records: Vec<Record>) -> Result<(), ProduceError> {
        let mut deliveries = Vec::with_capacity(records.len());
        for record in records {
            deliveries.push(self.producer.send(record).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(())
    }
}
