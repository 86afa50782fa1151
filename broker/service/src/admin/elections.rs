//! Leader elections that an operator requests: preferred leader election or, as a last resort, unclean election.

use crate::{
    Access, Admin, AdmissionError, Context, TopicError,
    audit::{Audit, text},
    host, with_timeout,
};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, PartitionEpoch, PartitionIndex, TopicPartition};
use cairn_metadata::{ClusterState, Command, PartitionRecord, ProposeError, Rejection};
use futures_util::{StreamExt as _, stream};

/// Maximum number of elections proposed concurrently.
const CONCURRENCY: usize = 256;

/// Why no leader was elected.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ElectionError {
    /// The topic does not exist, or the proposal failed.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// The preferred replica is already the leader.
    #[error("the preferred replica is already the leader")]
    NotNeeded,
    /// The first replica cannot lead now.
    #[error("the preferred leader, broker {preferred}, {reason}")]
    PreferredNotAvailable {
        /// The preferred replica.
        preferred: BrokerId,
        /// Its state, and the remedy.
        reason: &'static str,
    },
}

/// An unclean election: makes a replica that may lack records the leader of a leaderless partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UncleanElection {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionIndex,
    /// The replica to elect.
    pub replica: BrokerId,
    /// The partition epoch that the operator saw.
    pub partition_epoch: PartitionEpoch,
    /// Confirms that acknowledged records may be lost permanently.
    pub accept_data_loss: bool,
}

/// A topic name and partition index.
pub type NamedPartition = (String, PartitionIndex);

impl Admin {
    /// Runs preferred leader election for `partitions` or, if it is empty, for all partitions that need it. Returns one
    /// result per partition.
    ///
    /// # Errors
    /// Too many partitions, or the broker is shutting down.
    pub async fn elect_preferred(
        &self,
        context: &Context,
        partitions: Vec<NamedPartition>,
    ) -> Result<Vec<(NamedPartition, Result<BrokerId, ElectionError>)>, AdmissionError> {
        let timeout = self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        self.base.admission.check_item_count(partitions.len())?;
        let partitions =
            if partitions.is_empty() { led_by_non_preferred(&self.metadata.image()) } else { partitions };
        let audit = Audit::begin("elect_preferred_leaders")
            .items(partitions.iter().map(|(topic, index)| format!("{}/{index}", text::name(topic))));
        let elect = |named: NamedPartition| async move {
            let outcome = with_timeout(timeout, self.elect_preferred_one(&named)).await;
            (named, outcome.unwrap_or(Err(TopicError::TimedOut.into())))
        };
        let results: Vec<_> = stream::iter(partitions).map(elect).buffered(CONCURRENCY).collect().await;
        audit.finish_items(results.iter().map(|(_, result)| result));
        Ok(results)
    }

    async fn elect_preferred_one(&self, named: &NamedPartition) -> Result<BrokerId, ElectionError> {
        let (topic, index) = named;
        let topic = self.topics.await_topic(topic).await?.id;
        let partition = TopicPartition { topic, partition: *index };
        let mut decision = None;
        let changed = self.change_partition(partition, |image, record| {
            let checked = check_preferred(image, record);
            let command = checked.as_ref().ok().map(|_| Command::MoveLeader {
                partition,
                partition_epoch: record.partition_epoch,
                to: None,
            });
            decision = Some(checked);
            Ok(command)
        });
        changed.await.map_err(TopicError::Propose)?;
        decision.unwrap_or(Err(ElectionError::NotNeeded))
    }

    /// Elects a leader even if it lacks records.
    ///
    /// # Errors
    /// The partition has changed, has a leader, or the loss is not accepted: see [`Rejection`].
    pub async fn elect_unclean(
        &self,
        context: &Context,
        election: &UncleanElection,
    ) -> Result<BrokerId, ElectionError> {
        let timeout = self
            .base
            .admission
            .admit(context, Access::cluster(Operation::Alter))
            .map_err(TopicError::Rejected)?;
        let partition = TopicPartition {
            topic: self.topics.topic_named(&election.topic)?.id,
            partition: election.partition,
        };
        let command = Command::ElectUnclean {
            partition,
            partition_epoch: election.partition_epoch,
            replica: election.replica,
            accept_data_loss: election.accept_data_loss,
        };
        let audit = Audit::begin("elect_unclean_leader").topic(&election.topic).broker(election.replica);
        let audit = audit
            .detail(format_args!("partition {}", election.partition))
            .setting("leader", Some(election.replica));
        let proposed = with_timeout(timeout, audit.run(host::propose(&self.metadata, command))).await;
        proposed.ok_or(TopicError::TimedOut)?.map_err(TopicError::Propose)?;
        Ok(election.replica)
    }
}

/// The preferred leader, if it can take over.
fn check_preferred(image: &ClusterState, record: &PartitionRecord) -> Result<BrokerId, ElectionError> {
    let first = record.replicas.iter().next();
    let unknown = || TopicError::Propose(ProposeError::Rejected(Rejection::Invalid("no replicas".into())));
    let preferred = first.ok_or_else(unknown)?;
    if record.leader == Some(preferred) {
        return Err(ElectionError::NotNeeded);
    }
    let reason = match image.broker(preferred).filter(|broker| broker.is_live()) {
        // It may still be in the ISR, and a requested leader wins over the election's own preferences.
        Some(broker) if broker.demotion.is_some() => "is demoted: it leads again after the demotion ends",
        Some(_) if record.isr.contains(preferred) => return Ok(preferred),
        _ => "is not in sync or not running: start it, and wait until it has caught up",
    };
    Err(ElectionError::PreferredNotAvailable { preferred, reason })
}

fn led_by_non_preferred(image: &ClusterState) -> Vec<NamedPartition> {
    let topics = image.names.values().filter_map(|id| image.topic(*id));
    let partitions = topics.flat_map(|topic| {
        let non_preferred =
            topic.numbered().filter(|(_, record)| record.leader != record.replicas.iter().next());
        non_preferred.map(|(index, _)| (topic.name.clone(), index))
    });
    partitions.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{PARTITION, demote, fence, three_brokers};

    fn decide(state: &ClusterState) -> Result<BrokerId, ElectionError> {
        check_preferred(state, state.partition(PARTITION).expect("there"))
    }

    #[test]
    fn first_replica_is_preferred_only_while_in_sync() {
        let mut state = three_brokers();
        assert!(matches!(decide(&state), Err(ElectionError::NotNeeded)));
        assert!(led_by_non_preferred(&state).is_empty());
        fence(&mut state, 1);
        let result = decide(&state);
        assert!(
            matches!(result, Err(ElectionError::PreferredNotAvailable { preferred: BrokerId(1), .. })),
            "{result:?}"
        );
        assert_eq!(led_by_non_preferred(&state), [("t".to_owned(), PartitionIndex(0))]);
    }

    #[test]
    fn demoted_broker_is_not_elected_although_it_is_in_the_isr() {
        let mut state = three_brokers();
        fence(&mut state, 3);
        demote(&mut state, 1, cairn_metadata::Demotion::Slow);
        assert!(state.partition(PARTITION).expect("there").isr.contains(BrokerId(1)));
        assert!(decide(&state).unwrap_err().to_string().contains("broker 1, is demoted"));
    }
}
