//! Decides which reads and writes fail now. The doctor, `cluster status`, the console and the metrics all show this result.
//!
//! While the quorum works, the controller records every failure in the metadata within seconds. Without it the metadata cannot
//! change, so the broker contacts its peers and applies the replication protocol's rules to those that respond.
//!
//! Probing while the quorum works would report one broker's broken link as an outage, and make each scrape wait for a
//! silent peer.

use crate::{Access, AdmissionError, Context, Status, with_timeout};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_metadata::{ClusterState, DiskCondition, PartitionRecord};
use futures_util::{FutureExt as _, future::join_all};
use std::time::Duration;

/// Bounds the wait for a silent broker, so that a long election timeout cannot fail a scrape.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// If the voters take longer than this, the broker contacts its peers meanwhile, so that the two timeouts overlap.
const ROLL_CALL_LEAD: Duration = Duration::from_millis(500);
/// A disk counts as full for this long after it rejected an append.
pub(crate) const REJECTION_WINDOW: Duration = Duration::from_secs(10);

/// Which reads and writes fail, as one broker observes it.
#[derive(Debug, Default)]
pub struct Availability {
    /// Whether the broker reaches no quorum.
    pub is_stale: bool,
    /// The unfenced brokers that do not respond. Empty unless `is_stale`.
    pub unreachable: Vec<BrokerId>,
    /// Every topic, by name.
    pub topics: Vec<TopicAvailability>,
}

/// The partitions of one topic that fail.
#[derive(Debug, Default)]
pub struct TopicAvailability {
    /// The topic's name.
    pub name: String,
    /// The topic's number of partitions.
    pub partitions: usize,
    /// The partitions that cannot be written.
    pub unwritable: Vec<u32>,
    /// A subset of `unwritable`.
    pub unreadable: Vec<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Working,
    Unwritable,
    Unreadable,
}

/// Judges one partition. `unreachable` brokers stay in its ISR, because only the quorum could remove them.
fn condition(record: &PartitionRecord, unreachable: &[BrokerId], without_disk: &[BrokerId]) -> Condition {
    let Some(leader) = record.leader.filter(|leader| !unreachable.contains(leader)) else {
        return Condition::Unreadable;
    };
    let is_blocked = u32::try_from(record.isr.len()).is_ok_and(|members| members < record.min_isr)
        || record.isr.iter().any(|member| unreachable.contains(&member))
        || without_disk.contains(&leader);
    if is_blocked { Condition::Unwritable } else { Condition::Working }
}

impl Status {
    /// Returns the availability of the topics that the caller may see.
    pub async fn availability(&self, context: &Context) -> Result<Availability, AdmissionError> {
        self.base.admission.admit(context, Access::Authenticated)?;
        let mut found = self.observe_availability().await?;
        let permissions = self.base.security().permissions(&context.principal);
        if !permissions.allows(Access::cluster(Operation::Describe)) {
            found.topics.retain(|topic| permissions.may_describe_topic(&topic.name));
        }
        Ok(found)
    }

    /// Sends no request while this broker has contact with the quorum.
    pub(crate) async fn observe_availability(&self) -> Result<Availability, AdmissionError> {
        let unreachable =
            if self.base.is_metadata_stale() { Some(self.unreachable_peers().await) } else { None };
        self.assess(unreachable).await
    }

    /// Also contacts the voters, because a broker takes two election timeouts to notice a lost quorum by itself.
    pub(crate) async fn check_availability(&self) -> Result<Availability, AdmissionError> {
        let is_stale = async {
            let roll = with_timeout(PROBE_TIMEOUT, self.metadata.quorum_health()).await;
            self.base.is_metadata_stale() || roll.is_some_and(|roll| !roll.has_quorum())
        };
        let is_stale = is_stale.boxed().shared();
        let unreachable = async {
            match with_timeout(ROLL_CALL_LEAD, is_stale.clone()).await {
                Some(false) => Vec::new(),
                _ => self.unreachable_peers().await,
            }
        };
        let (is_stale, unreachable) = tokio::join!(is_stale.clone(), unreachable);
        self.assess(is_stale.then_some(unreachable)).await
    }

    async fn unreachable_peers(&self) -> Vec<BrokerId> {
        let image = self.base.image();
        let peers: Vec<BrokerId> =
            image.brokers.iter().filter(|(_, record)| !record.fenced).map(|(id, _)| *id).collect();
        let probes = peers.into_iter().map(|peer| async move {
            with_timeout(PROBE_TIMEOUT, self.metadata.unresponsive(&[peer]))
                .await
                .unwrap_or_else(|| vec![peer])
        });
        join_all(probes).await.concat()
    }

    /// Visits every partition on a blocking thread. `unreachable` is `None` while the quorum works.
    async fn assess(&self, unreachable: Option<Vec<BrokerId>>) -> Result<Availability, AdmissionError> {
        let this = self.clone();
        let is_stale = unreachable.is_some();
        let unreachable = unreachable.unwrap_or_default();
        let assess = move || Availability { is_stale, topics: this.assess_topics(&unreachable), unreachable };
        tokio::task::spawn_blocking(assess).await.map_err(|_cancelled| AdmissionError::ShuttingDown)
    }

    fn assess_topics(&self, unreachable: &[BrokerId]) -> Vec<TopicAvailability> {
        let image = self.base.image();
        let without_disk = self.brokers_without_disk(&image);
        let mut topics = Vec::new();
        for topic in image.topics.values() {
            let name = topic.name.clone();
            let partitions = topic.partitions.len();
            let mut found = TopicAvailability { name, partitions, ..TopicAvailability::default() };
            for (partition, record) in topic.numbered() {
                let id = TopicPartition { topic: topic.id, partition };
                // A sole replica leads despite damage. Only its broker knows whether it still has a log.
                let lacks_log = record.leader == Some(self.base.id)
                    && record.unfit.contains(self.base.id)
                    && self.replicas.describe(id).is_none_or(|status| !status.leading);
                let condition = if lacks_log || image.waits_for_store(id) {
                    Condition::Unreadable
                } else {
                    condition(record, unreachable, &without_disk)
                };
                // A restarted broker that waits for the quorum responds to probes, but neither leads nor follows.
                let is_cut_off = record.isr.contains(self.base.id) && self.replicas.is_cut_off(id);
                if condition != Condition::Working || is_cut_off {
                    found.unwritable.push(partition.get());
                }
                if condition == Condition::Unreadable || (is_cut_off && record.leader != Some(self.base.id)) {
                    found.unreadable.push(partition.get());
                }
            }
            topics.push(found);
        }
        topics.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        topics
    }

    /// The brokers that can append to none of their replicas.
    fn brokers_without_disk(&self, image: &ClusterState) -> Vec<BrokerId> {
        // A lone broker does not record its disk's condition in the metadata.
        let is_alone = image.brokers.len() == 1;
        let found = image.brokers.iter().filter(|(_, record)| {
            let has_failed = record.disk == DiskCondition::Failed || (is_alone && self.replicas.has_failed());
            let is_full = record.disk == DiskCondition::Full
                || (is_alone && self.replicas.rejected_appends(REJECTION_WINDOW));
            has_failed || (is_full && record.directories.len() == 1)
        });
        found.map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Condition::*, *};
    use crate::fixture::{PARTITION, fence, three_brokers};

    #[test]
    fn partition_needs_its_leader_for_reads_and_its_whole_isr_for_writes() {
        let judge = |image: &ClusterState, unreachable: &[BrokerId], without_disk: &[BrokerId]| {
            let record = image.topic(PARTITION.topic).unwrap().partition(PARTITION.partition).unwrap();
            condition(record, unreachable, without_disk)
        };
        let mut image = three_brokers();
        let leader = [BrokerId(1)];
        let follower = [BrokerId(3)];
        assert_eq!(judge(&image, &[], &[]), Working);
        assert_eq!(judge(&image, &leader, &[]), Unreadable);
        assert_eq!(judge(&image, &follower, &[]), Unwritable);
        assert_eq!(judge(&image, &[], &leader), Unwritable);
        fence(&mut image, 3);
        assert_eq!(judge(&image, &follower, &[]), Working);
        fence(&mut image, 2);
        assert_eq!(judge(&image, &[], &[]), Unwritable);
    }
}
