//! Partition reassignment, broker draining and leader election. These operations start immediately and continue in the
//! background; [`Admin::reassignments`] reports their progress.

use super::{Admin, check_code, invalid};
use crate::{
    AdminError,
    retry::{code_of, is_retryable},
};
use cairn_proto::v1::{
    self, AlterReassignmentsRequest, DemoteBrokerRequest, DrainBrokerRequest, ElectLeadersRequest, ErrorCode,
    ListReassignmentsRequest, RemoveBrokerRequest,
};

/// The target replica set of a reassignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placement {
    /// These brokers, with the preferred leader first.
    On(Vec<u32>),
    /// Brokers chosen by the cluster.
    Automatic,
    /// The replica set from before the ongoing reassignment. This cancels the reassignment.
    AsBefore,
}

/// A request to reassign one partition, or to cancel its reassignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// The target replica set.
    pub to: Placement,
}

/// Constraints on the cluster's choice for [`Placement::Automatic`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementLimits {
    /// The candidate brokers. Empty means all brokers.
    pub brokers: Vec<u32>,
    /// The number of replicas. `None` keeps the current number.
    pub replication_factor: Option<u32>,
}

/// The result of a request for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionOutcome {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// For a reassignment, the target replicas. For an election, the leader, if there is one.
    pub brokers: Vec<u32>,
    /// The error, if the request was rejected for this partition.
    pub refused: Option<AdminError>,
}

/// A partition reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OngoingReassignment {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// All current replicas.
    pub replicas: Vec<u32>,
    /// The replicas being added.
    pub adding: Vec<u32>,
    /// The replicas that will be removed once the new ones have caught up.
    pub removing: Vec<u32>,
    /// The in-sync replicas.
    pub isr: Vec<u32>,
}

/// The progress of draining a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DrainProgress {
    /// The number of partitions that still have a replica on the broker.
    pub held: u64,
    /// The number of those partitions that cannot currently be reassigned.
    pub stuck: u64,
    /// The partitions that cannot be reassigned, each with the reason. Lists at most the first 100.
    pub refused: Vec<PartitionOutcome>,
}

/// An unclean leader election: it elects a replica that lacks records because no complete replica is left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LossyElection {
    /// The topic name.
    pub topic: String,
    /// The partition number. The partition must have no leader.
    pub partition: u32,
    /// The id of the broker to elect.
    pub replica: u32,
    /// The partition epoch from [`describe_topic`](Admin::describe_topic). The election is rejected if the partition
    /// has changed since.
    pub partition_epoch: i32,
}

impl Admin {
    /// Starts or cancels partition reassignments.
    ///
    /// # Errors
    /// See [`AdminError`]; in that case nothing was changed. Errors for individual partitions are in their outcomes.
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::{Placement, PlacementLimits, Reassignment};
    ///
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// let request = Reassignment { topic: "orders".to_owned(), partition: 0, to: Placement::On(vec![2, 3, 4]) };
    /// for outcome in admin.reassign(&[request], &PlacementLimits::default()).await? {
    ///     if let Some(error) = outcome.refused {
    ///         println!("cannot reassign {}/{}: {error}", outcome.topic, outcome.partition);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn reassign(
        &self,
        reassignments: &[Reassignment],
        limits: &PlacementLimits,
    ) -> Result<Vec<PartitionOutcome>, AdminError> {
        let convert = |target: &Reassignment| {
            let (replicas, cancel) = match &target.to {
                Placement::On(brokers) if brokers.is_empty() => {
                    return Err(invalid("the replica list is empty: specify at least one broker".to_owned()));
                }
                Placement::On(brokers) => (brokers.clone(), false),
                Placement::Automatic => (Vec::new(), false),
                Placement::AsBefore => (Vec::new(), true),
            };
            let topic = target.topic.clone();
            let partition = target.partition;
            Ok(v1::Reassignment { topic, partition, replicas, cancel })
        };
        let request = AlterReassignmentsRequest {
            reassignments: reassignments.iter().map(convert).collect::<Result<_, _>>()?,
            brokers: limits.brokers.clone(),
            replication_factor: limits.replication_factor.unwrap_or(0),
        };
        let reply = self
            .request(false, |mut client| {
                let request = request.clone();
                async move { client.alter_reassignments(request).await }
            })
            .await?;
        check_code("", reply.error, reply.message)?;
        Ok(reply.outcomes.into_iter().map(outcome).collect())
    }

    /// Lists the ongoing reassignments of one topic, or of all topics.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn reassignments(&self, topic: Option<&str>) -> Result<Vec<OngoingReassignment>, AdminError> {
        let topic = topic.unwrap_or_default();
        let reply = self
            .request(true, |mut client| {
                let request = ListReassignmentsRequest { topic: topic.to_owned() };
                async move { client.list_reassignments(request).await }
            })
            .await?;
        check_code(topic, reply.error, reply.message)?;
        let convert = |ongoing: v1::OngoingReassignment| OngoingReassignment {
            topic: ongoing.topic,
            partition: ongoing.partition,
            replicas: ongoing.replicas,
            adding: ongoing.adding,
            removing: ongoing.removing,
            isr: ongoing.isr,
        };
        Ok(reply.reassignments.into_iter().map(convert).collect())
    }

    /// Starts draining a broker so that it can be removed, or cancels the drain if `drain` is false. Returns the
    /// progress.
    ///
    /// The cluster reassigns all of a draining broker's replicas and places no new ones on it. If a replica could not move, the
    /// drain does not start: all partitions count as `stuck`, and `refused` lists the causes.
    ///
    /// # Errors
    /// See [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// let progress = admin.drain_broker(4, true).await?;
    /// println!("broker 4 still holds {} replicas", progress.held);
    /// for outcome in progress.refused {
    ///     println!("cannot reassign {}/{}: {:?}", outcome.topic, outcome.partition, outcome.refused);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn drain_broker(&self, broker_id: u32, drain: bool) -> Result<DrainProgress, AdminError> {
        let request = DrainBrokerRequest { broker_id, cancel: !drain };
        let reply =
            self.request(true, |mut client| async move { client.drain_broker(request).await }).await?;
        check_code("", reply.error, reply.message)?;
        Ok(DrainProgress {
            held: reply.moving,
            stuck: reply.stuck,
            refused: reply.refused.into_iter().map(outcome).collect(),
        })
    }

    /// Demotes a broker: it gives up its leaderships and leaves the ISRs that do not need it, but keeps replicating. If
    /// `demote` is false, ends its demotion, also one that the controller began.
    ///
    /// # Errors
    /// See [`AdminError`]. A demotion needs feature level 6.
    pub async fn demote_broker(&self, broker_id: u32, demote: bool) -> Result<(), AdminError> {
        let request = DemoteBrokerRequest { broker_id, cancel: !demote };
        let reply =
            self.request(true, |mut client| async move { client.demote_broker(request).await }).await?;
        check_code("", reply.error, reply.message)
    }

    /// Removes a permanently stopped broker from the cluster. The broker must hold no replicas and must not be a voter.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn remove_broker(&self, broker_id: u32) -> Result<(), AdminError> {
        let request = RemoveBrokerRequest { broker_id };
        let reply =
            self.request(false, |mut client| async move { client.remove_broker(request).await }).await?;
        check_code("", reply.error, reply.message)
    }

    /// Elects the preferred leader (the first replica) of each given partition, or of all partitions if the list is
    /// empty.
    ///
    /// # Errors
    /// See [`AdminError`]. Errors for individual partitions are in their outcomes.
    pub async fn elect_preferred_leaders(
        &self,
        partitions: &[(String, u32)],
    ) -> Result<Vec<PartitionOutcome>, AdminError> {
        let convert = |(topic, partition): &(String, u32)| v1::PartitionElection {
            topic: topic.clone(),
            partition: *partition,
            ..v1::PartitionElection::default()
        };
        self.elect(v1::Election::Preferred, partitions.iter().map(convert).collect()).await
    }

    /// Elects a leader that may lack acknowledged records.
    ///
    /// **Those records are lost permanently**, and the cluster records a loss event. Use this only if no complete
    /// replica of the partition will ever return.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn elect_leader_and_accept_loss(
        &self,
        election: &LossyElection,
    ) -> Result<PartitionOutcome, AdminError> {
        let target = v1::PartitionElection {
            topic: election.topic.clone(),
            partition: election.partition,
            replica: election.replica,
            partition_epoch: election.partition_epoch,
            accept_data_loss: true,
        };
        let outcomes = self.elect(v1::Election::Unclean, vec![target]).await?;
        outcomes
            .into_iter()
            .next()
            .ok_or_else(|| invalid("the broker returned no result for the election".to_owned()))
    }

    async fn elect(
        &self,
        election: v1::Election,
        partitions: Vec<v1::PartitionElection>,
    ) -> Result<Vec<PartitionOutcome>, AdminError> {
        let request = ElectLeadersRequest { election: election.into(), partitions };
        let reply = self
            .request(false, |mut client| {
                let request = request.clone();
                async move { client.elect_leaders(request).await }
            })
            .await?;
        check_code("", reply.error, reply.message)?;
        let entry = |entry: v1::ElectionOutcome| PartitionOutcome {
            refused: rejection(&entry.topic, entry.error, entry.message),
            topic: entry.topic,
            partition: entry.partition,
            brokers: u32::try_from(entry.leader).into_iter().collect(),
        };
        Ok(reply.outcomes.into_iter().map(entry).collect())
    }
}

fn outcome(entry: v1::ReassignmentOutcome) -> PartitionOutcome {
    PartitionOutcome {
        refused: rejection(&entry.topic, entry.error, entry.message),
        topic: entry.topic,
        partition: entry.partition,
        brokers: entry.replicas,
    }
}

fn rejection(topic: &str, error: i32, reason: String) -> Option<AdminError> {
    match code_of(error) {
        ErrorCode::None => None,
        ErrorCode::UnknownTopicOrPartition => {
            Some(AdminError::UnknownTopic { topic: topic.to_owned(), reason })
        }
        code => Some(AdminError::Rejected { code, reason, retryable: is_retryable(code) }),
    }
}
