//! Writes the worker's heartbeat and its functions' statuses to the status topic, outside any transaction.
//!
//! A heartbeat vouches for the worker's stored statuses, so the reporter writes it only after those are current.

use super::{definitions::Definitions, function::Shared, statuses::Report};
use cairn_client::{ProduceError, Producer, Record};
use cairn_pool::{
    HEARTBEAT_INTERVAL, Heartbeat, STATUS_REFRESH_INTERVAL, heartbeat_key, status_key, status_topic,
};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};

/// The shortest time between two writes of a status.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// The same, while a write is urgent.
const AWAITED_STATUS_INTERVAL: Duration = Duration::from_millis(200);
/// How long an exiting worker waits for its last write.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a status waits for a broker to encrypt its private texts. It is then written without them.
const ENCRYPTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports while the pool exists. When `finished` completes, writes the last statuses and removes the heartbeat.
pub(super) async fn run(
    shared: &Shared,
    mut definitions: watch::Receiver<Definitions>,
    finished: oneshot::Receiver<!>,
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
        let write = async {
            let (mut records, _) = reporter.statuses(true, EXIT_TIMEOUT / 2).await;
            records.push(reporter.heartbeat());
            reporter.write(records).await
        };
        // If this fails, the heartbeat expires instead.
        let _ = timeout(EXIT_TIMEOUT, write).await;
    }
}

struct Reporter<'a> {
    shared: &'a Shared,
    producer: Producer,
    topic: String,
}

impl Reporter<'_> {
    async fn report(&self, definitions: &mut watch::Receiver<Definitions>) {
        let runs_tables = self.shared.options.tables.is_some();
        let heartbeat = Heartbeat { version: env!("CARGO_PKG_VERSION").to_owned(), runs_tables }.encode();
        let mut heartbeat_at = Instant::now();
        let mut refresh_at = Instant::now();
        let mut last_problem = String::new();
        let mut last_encryption_problem = String::new();
        while definitions.wait_for(|definitions| definitions.pool_exists).await.is_ok() {
            let now = Instant::now();
            let waiters = self.shared.statuses.take_waiters();
            let (records, encryption) = self.statuses(now >= refresh_at, ENCRYPTION_TIMEOUT).await;
            let pause = if records.is_empty() { Duration::ZERO } else { STATUS_INTERVAL };
            if now >= refresh_at {
                refresh_at = now + STATUS_REFRESH_INTERVAL;
            }
            match encryption {
                Ok(()) => last_encryption_problem.clear(),
                Err(reason) => {
                    refresh_at = now;
                    let message =
                        format!("cannot encrypt errors and log lines, so they lack their details: {reason}");
                    self.shared.report_retry(&mut last_encryption_problem, message);
                }
            }
            let mut result = self.write(records).await;
            for waiter in waiters {
                // The function may have ended meanwhile.
                let _ = waiter.send(result.as_ref().copied().map_err(ToString::to_string));
            }
            if result.is_ok() && now >= heartbeat_at {
                heartbeat_at = now + HEARTBEAT_INTERVAL;
                result = self.write(vec![self.heartbeat().value(heartbeat.clone())]).await;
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

    /// Returns the records of the statuses that are due, and whether a broker has encrypted all their private texts within `limit`.
    async fn statuses(&self, all: bool, limit: Duration) -> (Vec<Record>, Result<(), String>) {
        let mut reports = self.shared.statuses.take(all, Instant::now());
        let mut calls = Vec::new();
        for report in &mut reports {
            calls.push(self.encrypt(report));
        }
        let encryption = match timeout(limit, join_all(calls)).await {
            Ok(results) => results.into_iter().collect(),
            Err(_elapsed) => Err(format!("no broker responded within {limit:?}")),
        };
        let record = |report: &Report| {
            let key = status_key(&report.function, &self.shared.options.id);
            Record::to(&*self.topic).key(key).value(report.status.encode())
        };
        (reports.iter().map(record).collect(), encryption)
    }

    async fn encrypt(&self, report: &mut Report) -> Result<(), String> {
        let Some(batch) = report.status.take_plain_texts(&report.input) else { return Ok(()) };
        let admin = self.shared.client.admin();
        let response = Box::pin(admin.encrypt_texts(batch.request())).await;
        batch.on_encrypted(response.map_err(|error| error.to_string())?);
        Ok(())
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
