//! Partition leader routing. The cluster pushes updates, and each one replaces the shared table with a new snapshot.
//! One task (`watching`) receives them.
//!
//! A "wish" is a request for a topic's route or for a refresh. Invariant: a table that covers a wish comes from a watch
//! opened after that wish, on a broker whose metadata is at least as new as anything this client has seen. "No such
//! topic" is therefore never a stale result.
//!
//! The client trusts the highest leader epoch, not the latest response, because a lagging or isolated broker would send it
//! back to an old leader. A leader update wakes waiting requests regardless of their backoff.
//!
//! A broker that is isolated from its peers sends no updates. After a minute without any, the client asks another broker.

mod table;
mod watching;

pub(crate) use table::{PartitionRoute, RoutingTable, TopicRoute};
pub(crate) use watching::run;

use cairn_proto::v1::{CurrentLeader, WatchResponse};
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::sync::{Notify, watch};

/// In a healthy cluster, a committed metadata change reaches all brokers within this time.
const PROPAGATION_DELAY: Duration = Duration::from_millis(100);
/// The interval between refreshes while a stream does not open.
const SLOW_OPENING: Duration = Duration::from_millis(500);

/// Why a route lookup failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RouteError {
    Missing,
    /// The client may not describe the topic.
    Denied(String),
    Unreachable(String),
    Closed,
}

/// The routing table and the topics that it must cover.
#[derive(Debug)]
pub(crate) struct Routing {
    table: watch::Sender<Arc<RoutingTable>>,
    spec: Mutex<WatchSpec>,
    spec_changed: Notify,
}

/// What the next watch must cover.
#[derive(Clone, Debug, Default)]
struct WatchSpec {
    names: BTreeSet<String>,
    /// There were more names than a broker accepts, so all later watches cover all topics.
    all_topics: bool,
    version: u64,
    /// The last version that requested a topic by name. A caller is waiting for it.
    topic_version: u64,
    /// The last version requested because the table seemed stale. Another broker may have newer metadata.
    stale_version: u64,
    /// The highest metadata index that this client has seen from any broker.
    seen_index: u64,
}

impl Routing {
    pub(crate) fn new() -> Self {
        Self {
            table: watch::Sender::new(Arc::new(RoutingTable::default())),
            spec: Mutex::new(WatchSpec::default()),
            spec_changed: Notify::new(),
        }
    }

    pub(crate) fn table(&self) -> Arc<RoutingTable> {
        Arc::clone(&self.table.borrow())
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<RoutingTable>> {
        self.table.subscribe()
    }

    /// Requests a snapshot newer than this call, covering `name` and all previously requested topics. `None` means that
    /// the table seems stale. Returns the version of the request.
    pub(crate) fn refresh(&self, name: Option<&str>) -> u64 {
        let version = {
            let mut spec = self.spec.lock();
            spec.version += 1;
            match name {
                Some(name) => {
                    if !spec.all_topics {
                        spec.names.insert(name.to_owned());
                    }
                    spec.topic_version = spec.version;
                }
                None => spec.stale_version = spec.version,
            }
            spec.version
        };
        self.spec_changed.notify_one();
        version
    }

    /// Reports the table as stale and waits for any metadata change.
    pub(crate) async fn refresh_and_wait(&self) {
        let mut tables = self.subscribe();
        let known = tables.borrow_and_update().metadata_index;
        self.refresh(None);
        // This cannot fail, because `self` owns the sender.
        let _ = tables.wait_for(|table| table.metadata_index != known).await;
    }

    /// Waits for a stream to open, and reports the table as stale while that is slow. The broker's address may drop packets,
    /// and the watch that would report the next leader may be on the same broker.
    pub(crate) async fn refresh_while<T>(&self, opening: impl Future<Output = T>) -> T {
        let mut opening = std::pin::pin!(opening);
        loop {
            if let Ok(opened) = tokio::time::timeout(SLOW_OPENING, &mut opening).await {
                return opened;
            }
            self.refresh(None);
        }
    }

    /// Records a metadata index seen in a response. Later watches must not return older metadata.
    pub(crate) fn observe_index(&self, metadata_index: u64) {
        let mut spec = self.spec.lock();
        spec.seen_index = spec.seen_index.max(metadata_index);
    }

    /// Applies the leader hint from a broker's rejection.
    pub(crate) fn apply_leader_hint(&self, topic_id: &[u8], partition: u32, hint: &CurrentLeader) {
        self.table.send_if_modified(|table| {
            let mut corrected = RoutingTable::clone(table);
            let is_changed = corrected.apply_leader_hint(topic_id, partition, hint);
            if is_changed {
                *table = Arc::new(corrected);
            }
            is_changed
        });
    }

    /// Refreshes a cached topic after this client changed it. Brokers at `metadata_index` or later have the change.
    pub(crate) async fn refresh_topic(&self, name: &str, metadata_index: u64, timeout: Duration) {
        self.observe_index(metadata_index);
        let table = self.table();
        if table.topic(name).is_some() || table.is_missing(name) {
            // If this fails, the next user of the topic requests it again.
            let _ = self.fetch_route(name, timeout).await;
        }
    }

    /// Returns a topic's route, waiting at most `timeout` for a refresh. Always refreshes before reporting that the
    /// topic, or partition `wanted`, does not exist.
    pub(crate) async fn topic(
        &self,
        name: &str,
        wanted: Option<u32>,
        timeout: Duration,
    ) -> Result<Arc<TopicRoute>, RouteError> {
        let has_partition =
            |route: &TopicRoute| wanted.is_none_or(|wanted| route.partition(wanted).is_some());
        if let Some(route) = self.table().topic(name).filter(|route| has_partition(route)) {
            return Ok(Arc::clone(route));
        }
        let result = self.fetch_route(name, timeout).await;
        let is_missing = match &result {
            Ok(route) => !has_partition(route),
            Err(error) => *error == RouteError::Missing,
        };
        if is_missing && self.table().brokers_alive() > 1 {
            // It may just have been created through another broker.
            tokio::time::sleep(PROPAGATION_DELAY).await;
            return self.fetch_route(name, timeout).await;
        }
        result
    }

    async fn fetch_route(&self, name: &str, timeout: Duration) -> Result<Arc<TopicRoute>, RouteError> {
        let mut tables = self.subscribe();
        let version = self.refresh(Some(name));
        let result =
            tokio::time::timeout(timeout, tables.wait_for(|table| table.spec_version >= version)).await;
        match result {
            Ok(Ok(table)) => match table.denial(name) {
                Some(reason) => Err(RouteError::Denied(reason.to_owned())),
                None => table.topic(name).cloned().ok_or(RouteError::Missing),
            },
            Ok(Err(_)) => Err(RouteError::Closed),
            Err(_) => {
                let reason = self.table().last_error.clone();
                let reason = reason.unwrap_or_else(|| "no broker responded".to_owned());
                Err(RouteError::Unreachable(format!(
                    "no routing information for topic {name:?} within {timeout:?}: {reason}"
                )))
            }
        }
    }

    fn spec(&self) -> WatchSpec {
        self.spec.lock().clone()
    }

    fn publish(&self, change: impl FnOnce(&mut RoutingTable)) {
        self.table.send_modify(|table| change(Arc::make_mut(table)));
    }

    /// Publishes an image from the address `source` that covers the wishes up to `version`. `all_topics` means that it
    /// includes all topics.
    fn publish_image(&self, image: WatchResponse, source: &str, version: u64, all_topics: bool) {
        if self.table().is_other_cluster(&image) {
            // A new cluster restarts its metadata index, so its brokers would not reach the old cluster's.
            self.spec.lock().seen_index = 0;
        }
        self.observe_index(image.metadata_index);
        if all_topics {
            let mut spec = self.spec.lock();
            spec.all_topics = true;
            spec.names = BTreeSet::new();
        }
        self.publish(|table| {
            table.apply(image, Some(version));
            table.has_all_topics = all_topics;
            table.source = Some(source.into());
        });
    }

    /// Waits for a wish that `version` does not cover. Reports of a stale table wait until `stale_after`, because the
    /// broker pushes changes anyway. If it pushes nothing for `silence`, requests a switch to another broker: this one
    /// may be partitioned from its peers and would never report their changes.
    async fn wait_for_refresh(&self, version: u64, stale_after: tokio::time::Instant, silence: Duration) {
        let mut tables = self.subscribe();
        loop {
            let (topic_version, stale_version) = {
                let spec = self.spec.lock();
                (spec.topic_version, spec.stale_version)
            };
            if topic_version > version {
                return;
            }
            tokio::select! {
                () = self.spec_changed.notified() => {}
                () = tokio::time::sleep_until(stale_after), if stale_version > version => return,
                update = tokio::time::timeout(silence, tables.changed()) => {
                    if update.is_err() && self.table().brokers_alive() > 1 {
                        self.refresh(None);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;
    use cairn_proto::v1::BrokerEndpoint;

    #[tokio::test]
    async fn silent_watch_is_replaced_only_if_another_broker_exists() {
        const SILENCE: Duration = Duration::from_millis(50);
        let routing = Routing::new();
        let version = routing.refresh(Some("t"));
        let publish = |brokers: u32| {
            let broker = |broker_id| BrokerEndpoint { broker_id, ..BrokerEndpoint::default() };
            let brokers = (0..brokers).map(broker).collect();
            routing.publish_image(
                WatchResponse { brokers, ..WatchResponse::default() },
                "a:1",
                version,
                false,
            );
        };
        let wait = |longest| {
            let started = clock::now().into();
            tokio::time::timeout(longest, routing.wait_for_refresh(version, started, SILENCE))
        };
        publish(1);
        assert!(wait(4 * SILENCE).await.is_err(), "there is no other broker");
        publish(2);
        wait(Duration::from_secs(20)).await.unwrap();
        assert!(routing.spec().stale_version > version);
    }

    #[test]
    fn seen_index_resets_when_cluster_id_changes() {
        let routing = Routing::new();
        let publish = |cluster_id: &str, metadata_index| {
            let cluster_id = cluster_id.to_owned();
            let image = WatchResponse { cluster_id, metadata_index, ..WatchResponse::default() };
            routing.publish_image(image, "a:1", 1, false);
            routing.spec().seen_index
        };
        // Another broker responded with newer metadata before the first image arrived.
        routing.observe_index(4_990);
        assert_eq!(publish("first", 4_980), 4_990);
        assert_eq!(publish("first", 5_000), 5_000);
        assert_eq!(publish("second", 12), 12);
        routing.observe_index(14);
        assert_eq!(publish("second", 13), 14);
    }
}
