//! Partition leader routing. The cluster pushes updates, and each one replaces the shared table with a new snapshot.
//! One task (`watching`) receives them.
//!
//! A "wish" is a request for a topic's route or for a refresh. Invariant: a table that covers a wish comes from a watch
//! opened after that wish, on a broker whose metadata is at least as new as anything this client has seen. "No such
//! topic" is therefore never a stale result.

mod table;
mod watching;

pub(crate) use table::{PartitionRoute, RoutingTable, TopicRoute};
pub(crate) use watching::run;

use cairn_proto::v1::{CurrentLeader, WatchResponse};
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::sync::{Notify, watch};

/// In a healthy cluster, a committed metadata change reaches all brokers within this time.
const NEWS_ARRIVES_WITHIN: Duration = Duration::from_millis(100);

/// Why a route lookup failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RouteError {
    Missing,
    Unreachable(String),
    Closed,
}

/// The routing table and the topics that it must cover.
#[derive(Debug)]
pub(crate) struct Routing {
    table: watch::Sender<Arc<RoutingTable>>,
    wishes: Mutex<Wishes>,
    wished: Notify,
}

/// What the next watch must cover.
#[derive(Clone, Debug, Default)]
struct Wishes {
    names: BTreeSet<String>,
    /// There were more names than a broker accepts, so all later watches cover all topics.
    everything: bool,
    version: u64,
    /// The last version that requested a topic by name. A caller is waiting for it.
    named: u64,
    /// The last version requested because the table seemed stale. Another broker may have newer metadata.
    doubted: u64,
    /// The highest metadata index that this client has seen from any broker.
    seen_index: u64,
}

impl Routing {
    pub(crate) fn new() -> Self {
        Self {
            table: watch::Sender::new(Arc::new(RoutingTable::default())),
            wishes: Mutex::new(Wishes::default()),
            wished: Notify::new(),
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
            let mut wishes = self.wishes.lock();
            wishes.version += 1;
            match name {
                Some(name) => {
                    if !wishes.everything {
                        wishes.names.insert(name.to_owned());
                    }
                    wishes.named = wishes.version;
                }
                None => wishes.doubted = wishes.version,
            }
            wishes.version
        };
        self.wished.notify_one();
        version
    }

    /// Reports the table as stale and waits for any metadata change.
    pub(crate) async fn refresh_and_hear(&self) {
        let mut tables = self.subscribe();
        let known = tables.borrow_and_update().metadata_index;
        self.refresh(None);
        // This cannot fail, because `self` owns the sender.
        let _ = tables.wait_for(|table| table.metadata_index != known).await;
    }

    /// Records a metadata index seen in a response. Later watches must not return older metadata.
    pub(crate) fn seen(&self, metadata_index: u64) {
        let mut wishes = self.wishes.lock();
        wishes.seen_index = wishes.seen_index.max(metadata_index);
    }

    /// Applies the leader hint from a broker's rejection.
    pub(crate) fn correct(&self, topic_id: &[u8], partition: u32, told: &CurrentLeader) {
        self.table.send_if_modified(|table| {
            let mut corrected = RoutingTable::clone(table);
            let is_news = corrected.correct(topic_id, partition, told);
            if is_news {
                *table = Arc::new(corrected);
            }
            is_news
        });
    }

    /// Refreshes a cached topic after this client changed it. Brokers at `metadata_index` or later have the change.
    pub(crate) async fn changed(&self, name: &str, metadata_index: u64, timeout: Duration) {
        self.seen(metadata_index);
        let table = self.table();
        if table.topic(name).is_some() || table.is_missing(name) {
            // If this fails, the next user of the topic requests it again.
            let _ = self.ask(name, timeout).await;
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
        let is_there = |route: &TopicRoute| wanted.is_none_or(|wanted| route.partition(wanted).is_some());
        if let Some(route) = self.table().topic(name).filter(|route| is_there(route)) {
            return Ok(Arc::clone(route));
        }
        let answered = self.ask(name, timeout).await;
        let is_missing = match &answered {
            Ok(route) => !is_there(route),
            Err(error) => *error == RouteError::Missing,
        };
        if is_missing && self.table().brokers_alive() > 1 {
            // It may just have been created through another broker.
            tokio::time::sleep(NEWS_ARRIVES_WITHIN).await;
            return self.ask(name, timeout).await;
        }
        answered
    }

    async fn ask(&self, name: &str, timeout: Duration) -> Result<Arc<TopicRoute>, RouteError> {
        let mut tables = self.subscribe();
        let version = self.refresh(Some(name));
        let answered = tokio::time::timeout(timeout, tables.wait_for(|table| table.covers >= version)).await;
        match answered {
            Ok(Ok(table)) => table.topic(name).cloned().ok_or(RouteError::Missing),
            Ok(Err(_)) => Err(RouteError::Closed),
            Err(_) => {
                let trouble = self.table().trouble.clone();
                let trouble = trouble.unwrap_or_else(|| "no broker responded".to_owned());
                Err(RouteError::Unreachable(format!(
                    "no routing information for topic {name:?} within {timeout:?}: {trouble}"
                )))
            }
        }
    }

    fn wishes(&self) -> Wishes {
        self.wishes.lock().clone()
    }

    fn publish(&self, change: impl FnOnce(&mut RoutingTable)) {
        self.table.send_modify(|table| change(Arc::make_mut(table)));
    }

    /// Publishes an image that covers the wishes up to `version`. `everything` means that it includes all topics.
    fn publish_image(&self, image: WatchResponse, version: u64, everything: bool) {
        if self.table().is_of_another_cluster(&image) {
            // A new cluster restarts its metadata index, so its brokers would not reach the old cluster's.
            self.wishes.lock().seen_index = 0;
        }
        self.seen(image.metadata_index);
        if everything {
            let mut wishes = self.wishes.lock();
            (wishes.everything, wishes.names) = (true, BTreeSet::new());
        }
        self.publish(|table| {
            table.apply(image, Some(version));
            table.has_everything = everything;
        });
    }

    /// Waits for a wish that `version` does not cover. Reports of a stale table wait until `doubts_after`, because the
    /// broker pushes changes anyway. If it pushes nothing for `silence`, requests a switch to another broker: this one
    /// may be partitioned from its peers and would never report their changes.
    async fn newer_wish(&self, version: u64, doubts_after: tokio::time::Instant, silence: Duration) {
        let mut tables = self.subscribe();
        loop {
            let (named, doubted) = {
                let wishes = self.wishes.lock();
                (wishes.named, wishes.doubted)
            };
            if named > version {
                return;
            }
            tokio::select! {
                () = self.wished.notified() => {}
                () = tokio::time::sleep_until(doubts_after), if doubted > version => return,
                news = tokio::time::timeout(silence, tables.changed()) => {
                    if news.is_err() && self.table().brokers_alive() > 1 {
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
        let hear = |brokers: u32| {
            let broker = |broker_id| BrokerEndpoint { broker_id, ..BrokerEndpoint::default() };
            let brokers = (0..brokers).map(broker).collect();
            routing.publish_image(WatchResponse { brokers, ..WatchResponse::default() }, version, false);
        };
        let wait = |longest| {
            let begun = clock::now().into();
            tokio::time::timeout(longest, routing.newer_wish(version, begun, SILENCE))
        };
        hear(1);
        assert!(wait(4 * SILENCE).await.is_err(), "there is no other broker");
        hear(2);
        wait(Duration::from_secs(20)).await.unwrap();
        assert!(routing.wishes().doubted > version);
    }

    #[test]
    fn seen_index_resets_when_cluster_id_changes() {
        let routing = Routing::new();
        let hear = |cluster_id: &str, metadata_index| {
            let cluster_id = cluster_id.to_owned();
            let image = WatchResponse { cluster_id, metadata_index, ..WatchResponse::default() };
            routing.publish_image(image, 1, false);
            routing.wishes().seen_index
        };
        // Another broker responded with newer metadata before the first image arrived.
        routing.seen(4_990);
        assert_eq!(hear("first", 4_980), 4_990);
        assert_eq!(hear("first", 5_000), 5_000);
        assert_eq!(hear("second", 12), 12);
        routing.seen(14);
        assert_eq!(hear("second", 13), 14);
    }
}
