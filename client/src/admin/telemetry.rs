//! The event timeline and the log level. Each broker has its own, so the client calls all brokers concurrently and
//! reports those that do not respond.

use super::{Admin, call_error, check_code};
use crate::{
    AdminError, BrokerChannel, clock,
    config::DECODED_MESSAGE_BYTES_MAX,
    connection::{CallError, call, cluster_client},
};
use cairn_proto::v1::{self, telemetry_client::TelemetryClient};
use futures_util::future::join_all;
use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::{Duration, Instant},
};
use tonic::{Response, Status};

/// How long to wait for a broker that is not fenced.
const LIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a fenced broker, which is probably down.
const FENCED_TIMEOUT: Duration = Duration::from_secs(1);
/// How often an [`EventReader`] looks for new brokers.
const BROKERS_REFRESH_INTERVAL: Duration = Duration::from_secs(15);
/// The number of events that an [`EventReader`] remembers, to recognize duplicates.
const REMEMBERED_MAX: usize = 200_000;

/// Something that happened in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterEvent {
    /// Unix time in milliseconds, by the clock of the recording broker.
    pub time_ms: i64,
    /// The broker that recorded the event first. The field `broker` names the broker that the event is about.
    pub broker_id: u32,
    /// `INFO`, `WARN` or `ERROR`.
    pub level: String,
    /// A stable name, such as `broker_fenced`.
    pub kind: String,
    /// A description for people.
    pub message: String,
    /// The event's values, such as `topic` and `cause`.
    pub fields: BTreeMap<String, String>,
}

/// Events merged from all brokers that responded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventBatch {
    /// The events, oldest first and without duplicates.
    pub events: Vec<ClusterEvent>,
    /// The brokers that responded.
    pub responded: Vec<u32>,
    /// The brokers that did not respond, each with the reason. Events that only they recorded are missing.
    pub unreachable: Vec<(u32, String)>,
}

/// The log filter of a broker, in the syntax of its key `log-level`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogLevel {
    /// The filter in effect.
    pub level: String,
    /// The filter that the broker started with.
    pub configured: String,
}

/// The log level of each broker, or the error of its call, by broker id.
pub type LogLevels = BTreeMap<u32, Result<LogLevel, AdminError>>;

/// Reads the cluster's events incrementally. Created by [`Admin::event_reader`].
///
/// ```no_run
/// use std::time::Duration;
///
/// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
/// let mut reader = admin.event_reader(0);
/// loop {
///     for event in reader.poll().await?.events {
///         println!("{} {}: {}", event.level, event.kind, event.message);
///     }
///     tokio::time::sleep(Duration::from_secs(1)).await;
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct EventReader {
    admin: Admin,
    since_ms: i64,
    brokers: Vec<v1::BrokerStatus>,
    refresh_at: Instant,
    cursors: HashMap<u32, v1::EventCursor>,
    seen: Seen,
}

impl EventReader {
    /// Returns the events that earlier calls have not returned, without waiting for new ones. Cancel safe.
    ///
    /// # Errors
    /// The first call fails if no broker is reachable. Later calls report unreachable brokers in the batch.
    pub async fn poll(&mut self) -> Result<EventBatch, AdminError> {
        if clock::now() >= self.refresh_at {
            match self.admin.known_brokers().await {
                Ok(brokers) => self.brokers = brokers,
                Err(error) if self.brokers.is_empty() || error == AdminError::Closed => return Err(error),
                Err(_) => {}
            }
            self.refresh_at = clock::after(BROKERS_REFRESH_INTERVAL);
        }
        let calls = self.brokers.iter().map(|broker| {
            let after = self.cursors.get(&broker.broker_id).copied();
            let request = v1::ListEventsRequest { since_ms: self.since_ms, after, limit: 0 };
            self.admin
                .call_telemetry(broker, move |mut client| async move { client.list_events(request).await })
        });
        let mut batch = EventBatch::default();
        for (broker_id, response) in join_all(calls).await {
            match response {
                Ok(response) => {
                    batch.responded.push(broker_id);
                    self.cursors.insert(broker_id, response.next.unwrap_or_default());
                    batch.events.extend(response.events.into_iter().map(|event| convert(broker_id, event)));
                }
                Err(error) => batch.unreachable.push((broker_id, error.reason().to_owned())),
            }
        }
        batch.events = self.seen.merge(batch.events);
        Ok(batch)
    }
}

impl Admin {
    /// Returns the cluster's events from `since_ms` on, which is Unix time in milliseconds.
    ///
    /// # Errors
    /// No broker is reachable.
    pub async fn events(&self, since_ms: i64) -> Result<EventBatch, AdminError> {
        self.event_reader(since_ms).poll().await
    }

    /// Returns a reader for the cluster's past and future events from `since_ms` on.
    #[must_use]
    pub fn event_reader(&self, since_ms: i64) -> EventReader {
        EventReader {
            admin: self.clone(),
            since_ms,
            brokers: Vec::new(),
            refresh_at: clock::now(),
            cursors: HashMap::new(),
            seen: Seen::default(),
        }
    }

    /// Returns the log level of one broker, or of all if `broker_id` is `None`. The result is empty for an unknown broker.
    ///
    /// # Errors
    /// No broker is reachable.
    pub async fn log_levels(&self, broker_id: Option<u32>) -> Result<LogLevels, AdminError> {
        let request = |mut client: TelemetryClient<BrokerChannel>| async move {
            client.get_log_level(v1::GetLogLevelRequest {}).await
        };
        self.call_log_level(broker_id, request).await
    }

    /// Changes the log level of one broker, or of all if `broker_id` is `None`, until it restarts. A `level` of `None`
    /// restores the configured level. The result is empty for an unknown broker.
    ///
    /// # Errors
    /// No broker is reachable.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// for (broker_id, result) in admin.set_log_level(None, Some("info,cairn_replication=debug")).await? {
    ///     if let Err(error) = result {
    ///         println!("cannot set the log level of broker {broker_id}: {error}");
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn set_log_level(
        &self,
        broker_id: Option<u32>,
        level: Option<&str>,
    ) -> Result<LogLevels, AdminError> {
        let request = |mut client: TelemetryClient<BrokerChannel>| async move {
            client.set_log_level(v1::SetLogLevelRequest { level: level.unwrap_or_default().to_owned() }).await
        };
        self.call_log_level(broker_id, request).await
    }

    async fn call_log_level<F>(
        &self,
        broker_id: Option<u32>,
        request: impl Fn(TelemetryClient<BrokerChannel>) -> F,
    ) -> Result<LogLevels, AdminError>
    where
        F: Future<Output = Result<Response<v1::LogLevelResponse>, Status>>,
    {
        let brokers = self.known_brokers().await?;
        let selected = brokers.iter().filter(|broker| broker_id.is_none_or(|id| id == broker.broker_id));
        let responses = join_all(selected.map(|broker| self.call_telemetry(broker, &request))).await;
        let level = |v1::LogLevelResponse { level, configured }| LogLevel { level, configured };
        let results = responses.into_iter();
        Ok(results
            .map(|(id, response)| (id, response.map(level).map_err(|error| call_error(&error))))
            .collect())
    }

    /// Returns all registered brokers, as any one broker knows them.
    pub(super) async fn known_brokers(&self) -> Result<Vec<v1::BrokerStatus>, AdminError> {
        let core = &self.handle.core;
        let request = |channel| async move { cluster_client(channel).status(v1::StatusRequest {}).await };
        let status = tokio::select! {
            () = core.stop.cancelled() => return Err(AdminError::Closed),
            reply = Box::pin(core.request_any(true, request)) => reply.map_err(|error| call_error(&error))?,
        };
        check_code("", status.error, status.message)?;
        Ok(status.brokers)
    }

    async fn call_telemetry<T, F>(
        &self,
        broker: &v1::BrokerStatus,
        request: impl FnOnce(TelemetryClient<BrokerChannel>) -> F,
    ) -> (u32, Result<T, CallError>)
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let client =
            |channel| TelemetryClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX);
        self.call_known_broker(broker, |channel| request(client(channel))).await
    }

    /// Calls one broker, and returns its id with the result.
    pub(super) async fn call_known_broker<T, F>(
        &self,
        broker: &v1::BrokerStatus,
        request: impl FnOnce(BrokerChannel) -> F,
    ) -> (u32, Result<T, CallError>)
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let core = &self.handle.core;
        let address = &core.broker_address(&broker.grpc_address);
        let timeout =
            if broker.fenced { FENCED_TIMEOUT } else { LIVE_TIMEOUT }.min(core.options.request_timeout);
        let result = match core.connections.channel_to(broker.broker_id, address) {
            _ if address.is_empty() => Err(CallError::NotSent("its gRPC listener is off".into())),
            Err(error) => Err(CallError::NotSent(error.to_string())),
            Ok(channel) => call(address, timeout, request(channel)).await,
        };
        (broker.broker_id, result)
    }
}

fn convert(broker_id: u32, event: v1::Event) -> ClusterEvent {
    let v1::Event { time_ms, level, kind, message, fields } = event;
    ClusterEvent { time_ms, broker_id, level, kind, message, fields: fields.into_iter().collect() }
}

/// The identities of the most recently returned events.
#[derive(Debug, Default)]
struct Seen {
    identities: HashSet<u64>,
    order: VecDeque<u64>,
}

impl Seen {
    /// Sorts events by time, and keeps the earliest copy of each one that is new.
    fn merge(&mut self, mut events: Vec<ClusterEvent>) -> Vec<ClusterEvent> {
        events.sort_by_key(|event| event.time_ms);
        events.retain(|event| {
            let identity = identity(event);
            let is_new = self.identities.insert(identity);
            self.order.extend(is_new.then_some(identity));
            is_new
        });
        for forgotten in self.order.drain(..self.order.len().saturating_sub(REMEMBERED_MAX)) {
            self.identities.remove(&forgotten);
        }
        events
    }
}

/// Hashes what identifies an event. Every broker records an event that has a metadata index or a term, at its own time.
fn identity(event: &ClusterEvent) -> u64 {
    let mut hasher = DefaultHasher::new();
    event.kind.hash(&mut hasher);
    event.fields.iter().filter(|(name, _)| *name != "suppressed").for_each(|field| field.hash(&mut hasher));
    if !event.fields.contains_key("metadata_index") && !event.fields.contains_key("term") {
        (event.broker_id, event.time_ms).hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(broker_id: u32, time_ms: i64, field: &str) -> ClusterEvent {
        let fields = BTreeMap::from([(field.to_owned(), "7".to_owned())]);
        ClusterEvent { broker_id, time_ms, fields, ..ClusterEvent::default() }
    }

    #[test]
    fn merge_keeps_the_earliest_copy_of_shared_events_and_all_local_ones() {
        let mut seen = Seen::default();
        let shared = event(2, 10, "metadata_index");
        let first = event(1, 20, "group");
        let second = event(2, 20, "group");
        let all = vec![event(1, 11, "metadata_index"), first.clone(), shared.clone(), second.clone()];
        assert_eq!(seen.merge(all), [shared, first.clone(), second]);
        // A restarted broker sends its events again.
        assert_eq!(seen.merge(vec![event(3, 99, "metadata_index"), first]), []);
    }
}
