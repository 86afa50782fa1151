//! Gives the group coordinator the log starts that it needs before it deletes old offsets.

use crate::{Status, with_timeout};
use cairn_base::ids::{BrokerId, Offset, TopicPartition};
use cairn_replication::UnreadQuery;
use futures_util::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio_util::sync::CancellationToken;

/// How long to wait for a leader. Its partitions' offsets then stay until the next check.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Keeps a request below the internal listener's message size limit.
const QUERIES_MAX: usize = 100_000;

impl Status {
    /// Deletes the expired offsets of this broker's groups at intervals, until `stop` is cancelled.
    pub async fn expire_offsets(self, stop: CancellationToken) {
        let expire = async {
            loop {
                tokio::time::sleep(self.coordinator.expiry_interval()).await;
                self.coordinator.expire_offsets(|partitions| self.log_starts(partitions)).await;
            }
        };
        stop.run_until_cancelled(expire).await;
    }

    /// Omits the partitions whose leader does not respond.
    async fn log_starts(&self, partitions: BTreeSet<TopicPartition>) -> BTreeMap<TopicPartition, Offset> {
        let image = self.base.image();
        let mut by_leader = BTreeMap::<BrokerId, Vec<UnreadQuery>>::new();
        for partition in partitions {
            if let Some(leader) = image.partition(partition).and_then(|record| record.leader) {
                // No record follows this offset, so the leader reads none.
                let query = UnreadQuery { partition, offset: Offset(i64::MAX), known: None };
                by_leader.entry(leader).or_default().push(query);
            }
        }
        let mut requests = Vec::new();
        for (leader, queries) in &by_leader {
            for queries in queries.chunks(QUERIES_MAX) {
                let results = with_timeout(LEADER_TIMEOUT, self.query_leader(&image, *leader, queries));
                requests.push(async move { (queries, results.await) });
            }
        }
        let mut starts = BTreeMap::new();
        for (queries, results) in join_all(requests).await {
            for (query, unread) in queries.iter().zip(results.flatten().unwrap_or_default()) {
                starts.extend(unread.map(|unread| (query.partition, unread.log_start)));
            }
        }
        starts
    }
}
