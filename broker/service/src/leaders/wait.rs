//! Waits for records in many partitions of a topic, with one stream to each other leader and no timer but the deadline.

use super::{Leaders, call::Route, failure::Failure, peers::topic_id};
use crate::{Context, IdleReads};
use cairn_access::Operation;
use cairn_base::ids::{Offset, PartitionIndex, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_proto::v1;
use cairn_replication::{Isolation, ReadRequest};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

impl Leaders {
    /// Waits up to `wait` until a partition has a committed record at or after its offset in `positions`. Also returns if the
    /// topic, the users or the ACLs change, or a leader is unavailable, so the caller must read to learn the reason.
    pub async fn await_records(
        &self,
        context: &Context,
        name: &str,
        positions: &[(u32, i64)],
        wait: Duration,
    ) -> Result<(), Failure> {
        let base = &self.base;
        let mut access_changes = base.security().changes();
        let topic = self.topic(context, Operation::Read, name).await?;
        let call = self.start_call(context)?;
        let wait = base.security().wait_within_session(context, wait);
        let mut local = IdleReads::new(&self.partitions, context);
        let _reading = context.tracker.start_reading(topic.id);
        let mut remote = BTreeMap::new();
        for &(index, offset) in positions {
            let partition = TopicPartition { topic: topic.id, partition: PartitionIndex(index) };
            match call.route(partition)? {
                None => return Ok(()),
                Some(Route::Local) => {
                    if !local.park(index.into(), local_read(partition, offset)) {
                        return Ok(());
                    }
                }
                Some(Route::Remote(leader)) => {
                    let (_, subscriptions) = remote.entry(leader.broker).or_insert((leader, Vec::new()));
                    subscriptions.push(subscription(partition, offset));
                }
            }
        }
        let mut fetches: FuturesUnordered<_> = remote
            .values_mut()
            .map(|(leader, subscriptions)| self.peers.fetch(leader, std::mem::take(subscriptions), wait))
            .collect();
        let mut images = base.images.clone();
        let has_changed = |image: &Arc<ClusterState>| {
            image.topic_by_name(name).is_none_or(|current| !Arc::ptr_eq(current, &topic))
        };
        let event = pin!(async {
            tokio::select! {
                biased;
                () = local.woken() => {}
                Some(_) = fetches.next() => {}
                _ = async { images.wait_for(has_changed).await.is_ok() } => {}
                _ = access_changes.changed() => {}
                () = base.admission.draining().cancelled() => {}
            }
        });
        base.with_timeout(wait, event).await;
        Ok(())
    }
}

fn local_read(partition: TopicPartition, offset: i64) -> ReadRequest {
    ReadRequest {
        partition,
        offset: Offset(offset),
        leader_epoch: None,
        last_epoch: None,
        bytes_max: 0,
        from_follower: false,
        isolation: Isolation::ReadCommitted,
    }
}

/// A fetch stream reports new records only by sending them, so this requests the minimum: one batch.
fn subscription(partition: TopicPartition, offset: i64) -> v1::Subscribe {
    v1::Subscribe {
        subscription_id: partition.partition.get(),
        isolation: v1::Isolation::ReadCommitted.into(),
        topic_id: topic_id(partition),
        partition: partition.partition.get(),
        offset,
        leader_epoch: -1,
        last_epoch: -1,
        batch_bytes_max: 1,
        ..v1::Subscribe::default()
    }
}
