//! Who leads a partition, for a client that asked somebody else: told with the refusal, so that it need not ask around.
//!
//! What always holds: a broker never names itself with a refusal; while it knows no better, it says nothing.

use super::{Broker, within};
use crate::{
    ids::{BrokerId, LeaderEpoch, Offset, TopicPartition},
    metadata::{BrokerRecord, ClusterState, Endpoints},
    replication::{DeleteRecordsError, FetchError, ProduceError},
};
use std::time::Duration;

/// So long after a leader was lost it is declared dead, and has successors.
const SUCCESSORS_WITHIN: Duration = Duration::from_secs(1);
/// Clients may notice the loss of a leader, and ask, so much sooner than this broker does.
const LOSS_IS_NOTICED_WITHIN: Duration = Duration::from_millis(10);
/// So long clients are told of a broker that was lost. librdkafka takes a partition's new leader only with its next look, a second
/// later, if the answer that names it does not know the old one any more. This is not applied after a controlled shutdown.
const LOST_IS_NAMED_FOR: Duration = Duration::from_secs(30);

/// The leader as the metadata has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CurrentLeader {
    /// Who; `None` while nobody is elected.
    pub leader: Option<BrokerId>,
    /// The epoch that this is of.
    pub leader_epoch: LeaderEpoch,
    /// Where the leader is reached.
    pub endpoints: Endpoints,
    /// Where it stands.
    pub rack: Option<String>,
}

/// An error that may mean: not here.
pub trait Misdirected {
    /// Whether another broker may answer better.
    fn is_misdirected(&self) -> bool;
}

impl Misdirected for ProduceError {
    fn is_misdirected(&self) -> bool {
        matches!(
            self,
            Self::UnknownPartition | Self::NotLeader | Self::FencedLeaderEpoch { .. } | Self::Offline(_)
        )
    }
}

impl Misdirected for FetchError {
    fn is_misdirected(&self) -> bool {
        matches!(
            self,
            Self::UnknownPartition
                | Self::NotLeader
                | Self::Healing { .. }
                | Self::FencedLeaderEpoch { .. }
                | Self::Offline(_)
        )
    }
}

impl Misdirected for DeleteRecordsError {
    fn is_misdirected(&self) -> bool {
        matches!(self, Self::UnknownPartition | Self::NotLeader | Self::Offline(_))
    }
}

impl Broker {
    /// Who leads the partition instead, if this broker knows. To be told with an error that
    /// [is misdirected](Misdirected::is_misdirected).
    pub fn leader_elsewhere(&self, partition: TopicPartition) -> Option<CurrentLeader> {
        // The newest image, not the one that this broker acts on: it may be about to lose what it still leads.
        elsewhere(&self.metadata().image(), self.id(), partition)
    }

    /// Brokers that this one followed until lately, and that clients may still think of as leaders.
    pub fn lately_lost(&self) -> Vec<BrokerId> {
        self.replicas().lost_leaders(LOST_IS_NAMED_FOR)
    }

    /// Waits a moment where a leader was lost just now and nobody has taken its place yet. Clients that ask then have lost it,
    /// too: the answer of this moment would send them back to it, and most do not ask again soon.
    pub async fn await_successors(&self) {
        let mut images = self.images();
        if images.borrow().brokers.len() < 2 {
            return;
        }
        tokio::time::sleep(LOSS_IS_NOTICED_WITHIN).await;
        let lost = self.replicas().lost_leaders(SUCCESSORS_WITHIN);
        if lost.is_empty() {
            return;
        }
        let is_settled = |image: &ClusterState| {
            !lost.iter().any(|leader| image.broker(*leader).is_some_and(BrokerRecord::is_live))
        };
        let settled = async { images.wait_for(|image| is_settled(image)).await.is_ok() };
        // It may be there after all: then the old answer is the right one.
        let _ = within(SUCCESSORS_WITHIN, settled).await;
    }
}

impl Broker {
    /// A partition that the cluster has and this broker has not is led elsewhere: clients look for it, and do not give it up.
    pub(super) fn led_elsewhere(&self, partition: TopicPartition, error: FetchError) -> FetchError {
        match error {
            FetchError::UnknownPartition if self.metadata().image().partition(partition).is_some() => {
                FetchError::NotLeader
            }
            error => error,
        }
    }

    /// An in-sync replica in the client's rack that has this offset, for a partition that this broker leads from another one.
    /// `None`: it is answered here, and so is an offset that is out of range: nobody but the leader can say so.
    pub fn replica_in_rack(
        &self,
        image: &ClusterState,
        (partition, offset): (TopicPartition, Offset),
        rack: &str,
    ) -> Option<BrokerId> {
        let has = |broker| self.replicas().follower_has(partition, broker, offset);
        near(image, self.id(), partition, rack, has)
    }
}

fn near(
    image: &ClusterState,
    own: BrokerId,
    partition: TopicPartition,
    rack: &str,
    has: impl Fn(BrokerId) -> bool,
) -> Option<BrokerId> {
    let stands = |broker: BrokerId| {
        let record = image.broker(broker).filter(|record| record.is_live());
        record.is_some_and(|record| record.rack.as_deref() == Some(rack))
    };
    let record = image.partition(partition)?;
    if rack.is_empty() || record.leader != Some(own) || stands(own) {
        return None;
    }
    record.isr.iter().find(|broker| stands(*broker) && has(*broker))
}

fn elsewhere(image: &ClusterState, own: BrokerId, partition: TopicPartition) -> Option<CurrentLeader> {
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
    use crate::service::scene::{PARTITION, fence, three_brokers};

    #[test]
    fn a_refusal_names_the_leader_and_never_this_broker() {
        let mut state = three_brokers();
        assert_eq!(elsewhere(&state, BrokerId(1), PARTITION), None, "it leads itself, as far as is known");
        let told = elsewhere(&state, BrokerId(2), PARTITION).expect("led by broker 1");
        assert_eq!((told.leader, told.endpoints.grpc.as_deref()), (Some(BrokerId(1)), Some("host-1:1")));
        fence(&mut state, 1);
        let next = elsewhere(&state, BrokerId(1), PARTITION).expect("led by another one");
        assert_eq!(next.leader, Some(BrokerId(2)));
        assert!(next.leader_epoch > told.leader_epoch);
        let nowhere = TopicPartition { partition: crate::ids::PartitionIndex(7), ..PARTITION };
        assert_eq!(elsewhere(&state, BrokerId(2), nowhere), None);
    }

    #[test]
    fn a_consumer_is_sent_to_its_rack_while_a_replica_there_is_in_sync() {
        let mut state = three_brokers();
        let sent = |state: &ClusterState, own, rack| near(state, BrokerId(own), PARTITION, rack, |_| true);
        assert_eq!(sent(&state, 1, "rack-3"), Some(BrokerId(3)));
        for rack in ["", "rack-1", "elsewhere"] {
            assert_eq!(sent(&state, 1, rack), None, "{rack:?} is served here");
        }
        assert_eq!(sent(&state, 2, "rack-3"), None, "only the leader sends away");
        assert_eq!(near(&state, BrokerId(1), PARTITION, "rack-3", |_| false), None, "it lacks the offset");
        fence(&mut state, 3);
        assert_eq!(sent(&state, 1, "rack-3"), None);
    }
}
