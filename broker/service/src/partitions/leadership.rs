//! Leader hints. A client that contacts the wrong broker receives the current leader with the error, which saves it a
//! metadata lookup.
//!
//! Invariant: a broker never names itself in a hint. If it knows of no other leader, it sends no hint.

use crate::{AppliedImages, Partitions};
use cairn_base::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::{ClusterState, Endpoints};
use cairn_replication::{DeleteRecordsError, FetchError, ProduceError};
use std::time::Duration;

/// The time within which a lost leader is fenced and replaced, even if it was the controller and the first election fails.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How much earlier than this broker a client may notice the loss of a leader.
const LOSS_DETECTION_DELAY: Duration = Duration::from_millis(10);
/// How long after its loss a leader may stay in metadata responses: for the failover, and for the refreshes that follow it.
const LOST_LEADER_LISTED_FOR: Duration = Duration::from_secs(5);

/// A partition's leader according to the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CurrentLeader {
    /// The leader, or `None` while the partition has none.
    pub leader: Option<BrokerId>,
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The leader's addresses.
    pub endpoints: Endpoints,
    /// The leader's rack.
    pub rack: Option<String>,
}

/// An error that may mean that the request went to the wrong broker.
pub trait NotLeader {
    /// Whether another broker may be able to serve the request.
    fn is_not_leader(&self) -> bool;
}

impl NotLeader for ProduceError {
    fn is_not_leader(&self) -> bool {
        matches!(
            self,
            Self::UnknownPartition | Self::NotLeader | Self::FencedLeaderEpoch { .. } | Self::Offline(_)
        )
    }
}

impl NotLeader for FetchError {
    fn is_not_leader(&self) -> bool {
        matches!(
            self,
            Self::UnknownPartition
                | Self::NotLeader
                | Self::Repairing { .. }
                | Self::FencedLeaderEpoch { .. }
                | Self::Offline(_)
        )
    }
}

impl NotLeader for DeleteRecordsError {
    fn is_not_leader(&self) -> bool {
        matches!(self, Self::UnknownPartition | Self::NotLeader | Self::Offline(_))
    }
}

impl Partitions {
    /// Returns the leader hint for a partition, if this broker has one. Send it with an error for which
    /// [`NotLeader::is_not_leader`] is true.
    pub fn leader_hint(&self, partition: TopicPartition) -> Option<CurrentLeader> {
        // Use the newest image, not the applied one: this broker may be about to lose leadership.
        remote_leader(&self.base.newest_image(), self.base.id, partition)
    }

    /// Whether this broker is cut off from the cluster, so that clients should get their metadata from another one.
    pub fn is_cut_off(&self) -> bool {
        self.replicas.is_broker_cut_off()
    }

    /// Whether this broker cannot apply metadata, so that its own may name it for partitions that it has lost.
    pub fn is_stalled(&self) -> bool {
        self.replicas.stall_reason().is_some()
    }

    /// Follows the images that this broker applies.
    pub fn images(&self) -> AppliedImages {
        self.base.images.clone()
    }

    /// Leaders that this broker recently lost contact with, and that clients may still treat as leaders.
    pub fn recently_lost_leaders(&self) -> Vec<BrokerId> {
        self.replicas.lost_leaders(LOST_LEADER_LISTED_FOR).into_iter().map(|(leader, _)| leader).collect()
    }

    /// Waits briefly if a leader was just lost and has no successor yet. Clients that request metadata at that moment
    /// have lost it too. An immediate response would send them back to it, and most do not refresh again soon.
    pub async fn await_failover(&self) {
        if self.base.images.borrow().brokers.len() < 2 {
            return;
        }
        // A connection that reopens also ends the wait, and no image announces that.
        let failed_over = async {
            loop {
                self.base.sleep(LOSS_DETECTION_DELAY).await;
                let lost = self.replicas.lost_leaders(FAILOVER_TIMEOUT);
                if has_failed_over(&self.base.images.borrow(), &lost) {
                    return;
                }
            }
        };
        // On timeout the leader may be alive after all, and the current metadata is correct.
        let _ = self.base.with_timeout(FAILOVER_TIMEOUT, failed_over).await;
    }

    /// Maps `UnknownPartition` to `NotLeader` if the partition exists on other brokers, so that clients look for its
    /// leader instead of giving up.
    pub(crate) fn map_not_leader(&self, partition: TopicPartition, error: FetchError) -> FetchError {
        match error {
            FetchError::UnknownPartition if self.base.newest_image().partition(partition).is_some() => {
                FetchError::NotLeader
            }
            error => error,
        }
    }

    /// Returns an in-sync replica in the client's rack that has this offset, if this broker leads the partition from
    /// another rack. `None` means that this broker serves the fetch. That includes out-of-range offsets, which only the
    /// leader can report.
    pub fn replica_in_rack(
        &self,
        image: &ClusterState,
        partition: TopicPartition,
        offset: Offset,
        rack: &str,
    ) -> Option<BrokerId> {
        let has_offset = |broker| self.replicas.follower_has(partition, broker, offset);
        find_rack_replica(image, self.base.id, partition, rack, has_offset)
    }
}

impl crate::ClusterView<'_> {
    /// See [`Partitions::replica_in_rack`]. The replica must also have the caller's Kafka listener.
    pub fn replica_in_rack(
        &self,
        partitions: &Partitions,
        partition: TopicPartition,
        offset: Offset,
        rack: &str,
    ) -> Option<BrokerId> {
        let has_listener = |id: &BrokerId| {
            self.broker(*id).is_some_and(|record| record.endpoints.kafka_at(self.listener).is_some())
        };
        partitions.replica_in_rack(&self.image, partition, offset, rack).filter(has_listener)
    }
}

/// Whether none of the lost processes can still be a leader. A broker that has restarted is live again, but under a later
/// epoch. Its connection may stay down for as long as DNS caches have its old address, so the caller must not wait for it.
fn has_failed_over(image: &ClusterState, lost: &[(BrokerId, BrokerEpoch)]) -> bool {
    let partitions = || image.topics.values().flat_map(|topic| topic.numbered());
    !lost.iter().any(|(leader, epoch)| {
        image.broker(*leader).is_some_and(|record| record.is_live() && record.epoch == *epoch)
            && partitions().any(|(_, record)| record.leader == Some(*leader))
    })
}

fn find_rack_replica(
    image: &ClusterState,
    own: BrokerId,
    partition: TopicPartition,
    rack: &str,
    has_offset: impl Fn(BrokerId) -> bool,
) -> Option<BrokerId> {
    let is_in_rack = |broker: BrokerId| {
        let record = image.broker(broker).filter(|record| record.is_live());
        record.is_some_and(|record| record.rack.as_deref() == Some(rack))
    };
    let record = image.partition(partition)?;
    if rack.is_empty() || record.leader != Some(own) || is_in_rack(own) {
        return None;
    }
    record.isr.iter().find(|broker| is_in_rack(*broker) && has_offset(*broker))
}

fn remote_leader(image: &ClusterState, own: BrokerId, partition: TopicPartition) -> Option<CurrentLeader> {
    let record = image.partition(partition)?;
    if record.leader == Some(own) {
        return None;
    }
    let broker = record.leader.and_then(|leader| image.broker(leader));
    Some(CurrentLeader {
        leader: record.leader,
        leader_epoch: record.leader_epoch,
        endpoints: broker.map(|broker| broker.endpoints.clone()).unwrap_or_default(),
        rack: broker.and_then(|broker| broker.rack.clone()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{PARTITION, apply, epoch, fence, registration, three_brokers};
    use cairn_base::ids::{IncarnationId, TopicId};
    use cairn_metadata::{Command, Registration};

    #[test]
    fn failover_stays_complete_when_the_lost_leader_restarts() {
        let mut state = three_brokers();
        let broker = BrokerId(1);
        let lost = [(broker, epoch(&state, 1))];
        assert!(!has_failed_over(&state, &lost));
        fence(&mut state, 1);
        assert!(has_failed_over(&state, &lost));

        let restarted = Registration {
            follows: Some(epoch(&state, 1)),
            disk_epoch: Some(epoch(&state, 1)),
            incarnation: IncarnationId(uuid::Uuid::from_u128(11)),
            ..registration(1)
        };
        apply(&mut state, &Command::RegisterBroker(restarted));
        let epoch = epoch(&state, 1);
        apply(&mut state, &Command::UnfenceBroker { broker, epoch });
        assert!(
            has_failed_over(&state, &[(broker, epoch)]),
            "a broker that leads nothing needs no successor"
        );

        let led_by_it = Command::CreateTopic {
            topic: TopicId(uuid::Uuid::from_u128(12)),
            name: "u".into(),
            partitions: 1,
            replication_factor: 1,
            assignment: vec![[broker].into_iter().collect()],
            configs: std::collections::BTreeMap::new(),
            internal: false,
        };
        apply(&mut state, &led_by_it);
        assert!(has_failed_over(&state, &lost), "the process that was lost has ended");
        assert!(!has_failed_over(&state, &[(broker, epoch)]), "the new process can be lost too");
    }

    #[test]
    fn hint_names_the_leader_and_never_this_broker() {
        let mut state = three_brokers();
        assert_eq!(remote_leader(&state, BrokerId(1), PARTITION), None, "broker 1 is the leader");
        let hint = remote_leader(&state, BrokerId(2), PARTITION).expect("led by broker 1");
        assert_eq!((hint.leader, hint.endpoints.grpc.as_deref()), (Some(BrokerId(1)), Some("host-1:1")));
        fence(&mut state, 1);
        let next = remote_leader(&state, BrokerId(1), PARTITION).expect("led by another one");
        assert_eq!(next.leader, Some(BrokerId(2)));
        assert!(next.leader_epoch > hint.leader_epoch);
        let unknown = TopicPartition { partition: cairn_base::ids::PartitionIndex(7), ..PARTITION };
        assert_eq!(remote_leader(&state, BrokerId(2), unknown), None);
    }

    #[test]
    fn consumer_is_redirected_to_an_in_sync_replica_in_its_rack() {
        let mut state = three_brokers();
        let redirect = |state: &ClusterState, own, rack| {
            find_rack_replica(state, BrokerId(own), PARTITION, rack, |_| true)
        };
        assert_eq!(redirect(&state, 1, "rack-3"), Some(BrokerId(3)));
        for rack in ["", "rack-1", "elsewhere"] {
            assert_eq!(redirect(&state, 1, rack), None, "{rack:?} is served here");
        }
        assert_eq!(redirect(&state, 2, "rack-3"), None, "only the leader redirects");
        assert_eq!(
            find_rack_replica(&state, BrokerId(1), PARTITION, "rack-3", |_| false),
            None,
            "it lacks the offset"
        );
        fence(&mut state, 3);
        assert_eq!(redirect(&state, 1, "rack-3"), None);
    }
}
