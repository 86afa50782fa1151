//! Former names of methods that a program can reach through `Node::broker`. They remain for embedding programs.

use super::{
    Admission, AdmissionError, Broker, Context, CurrentLeader, ElectionError, Readiness, UncleanElection,
};
use cairn_base::ids::{BrokerId, TopicPartition};
use tokio::sync::OwnedSemaphorePermit;

#[doc(hidden)]
impl Broker {
    #[deprecated = "renamed to `not_ready_reason`"]
    pub async fn obstacle(&self) -> Option<String> {
        self.not_ready_reason().await
    }

    #[deprecated = "renamed to `await_failover`"]
    pub async fn await_successors(&self) {
        self.await_failover().await;
    }

    #[deprecated = "renamed to `leader_hint`"]
    pub fn leader_elsewhere(&self, partition: TopicPartition) -> Option<CurrentLeader> {
        self.leader_hint(partition)
    }

    #[deprecated = "renamed to `recently_lost_leaders`"]
    pub fn lately_lost(&self) -> Vec<BrokerId> {
        self.recently_lost_leaders()
    }

    #[deprecated = "renamed to `check_subscription_count`"]
    pub fn check_consumed(&self, count: usize) -> Result<(), AdmissionError> {
        self.check_subscription_count(count)
    }

    #[deprecated = "renamed to `check_item_count`"]
    pub fn check_places(&self, count: usize) -> Result<(), AdmissionError> {
        self.check_item_count(count)
    }

    #[deprecated = "renamed to `elect_unclean`"]
    pub async fn elect_lossy(
        &self,
        context: &Context,
        election: &UncleanElection,
    ) -> Result<BrokerId, ElectionError> {
        self.elect_unclean(context, election).await
    }
}

#[doc(hidden)]
impl Readiness {
    #[deprecated = "renamed to `not_ready_reason`"]
    pub fn obstacle(&self) -> Option<String> {
        self.not_ready_reason()
    }
}

#[doc(hidden)]
impl Admission {
    #[deprecated = "renamed to `acquire_cold_read`"]
    pub async fn cold_read(&self) -> Option<OwnedSemaphorePermit> {
        self.acquire_cold_read().await
    }
}
