//! Decides whether this broker can stop now: the remaining voters must form a majority, and every partition with a replica here must
//! keep its `min.insync.replicas`.
//!
//! A positive result never rests on cached state. The broker contacts the brokers that it counts on, because one that died a moment ago
//! is still in the ISR, and then commits a command that changes nothing, which brings its image up to date.
//!
//! Unlike a Raft read index, that command works with a quorum leader of any release. A partition without a spare replica
//! needs the caller's consent, because the caller may be about to discard the disk.

use super::{partition_list, recall::demotion_reasons};
use crate::{Status, with_timeout};
use cairn_base::ids::{BrokerId, LogId, TopicPartition};
use cairn_metadata::{BrokerRecord, ClusterState, Command, DiskCondition, PartitionRecord};
use cairn_quorum::{QuorumHealth, VoterHealth};
use std::{collections::BTreeSet, time::Duration};

/// How long the quorum has to confirm that the image is current.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
/// Ends a reason that waiting cannot remove.
const PERMANENT: &str = "waiting will not change that; add ?allow-downtime=true to accept it";

/// The inputs of the decision.
struct StopCheck<'a> {
    own_id: BrokerId,
    image: &'a ClusterState,
    roll: &'a QuorumHealth,
    /// The other brokers that responded to a probe.
    responsive: &'a BTreeSet<BrokerId>,
    /// Accept the outage of a quorum or partition that has no member to spare even when all of them are up.
    allow_downtime: bool,
}

impl Status {
    /// Returns the reasons not to stop this broker now; none if it is safe. With `allow_downtime`, a quorum or partition that never has
    /// a member to spare only needs all of its other members to be up.
    pub async fn reasons_not_to_stop(&self, allow_downtime: bool) -> Vec<String> {
        if let Some(phase) = self.readiness.not_ready_reason() {
            return vec![phase];
        }
        let own_id = self.base.id;
        let metadata = &self.metadata;
        let cached = metadata.image();
        let peers = isr_peers(&cached, own_id);
        let (roll, silent) = tokio::join!(metadata.quorum_health(), metadata.unresponsive(&peers));
        let responsive = peers.into_iter().filter(|peer| !silent.contains(peer)).collect();
        let check =
            StopCheck { own_id, image: &cached, roll: &roll, responsive: &responsive, allow_downtime };
        // A negative result needs no confirmation, so a caller that polls while it waits writes nothing to the metadata log.
        let reasons = check.reasons();
        if !reasons.is_empty() {
            return reasons;
        }
        match self.refresh_image(&cached).await {
            Ok(()) => StopCheck { image: &metadata.image(), ..check }.reasons(),
            Err(error) => {
                vec![format!("the metadata quorum did not confirm this broker's metadata: {error}")]
            }
        }
    }

    /// Returns once the image contains everything that was committed before the call.
    async fn refresh_image(&self, cached: &ClusterState) -> Result<(), String> {
        let epoch = cached.broker(self.base.id).ok_or("this broker is not registered")?.epoch;
        // Confirms no log, so it has no effect, and every release can apply it.
        let no_op = Command::ConfirmLogs { broker: self.base.id, epoch, below: LogId(0) };
        let committed = with_timeout(CONFIRM_TIMEOUT, self.metadata.propose(no_op)).await;
        committed.ok_or("the request timed out")?.map(drop).map_err(|error| error.to_string())
    }
}

/// The other brokers that are in sync for a partition with a replica on `own_id`.
fn isr_peers(image: &ClusterState, own_id: BrokerId) -> Vec<BrokerId> {
    let records = image.topics.values().flat_map(|topic| &topic.partitions);
    let members =
        records.filter(|record| record.replicas.contains(own_id)).flat_map(|record| record.isr.iter());
    members.filter(|member| *member != own_id).collect::<BTreeSet<_>>().into_iter().collect()
}

impl StopCheck<'_> {
    fn reasons(&self) -> Vec<String> {
        self.quorum_reason().into_iter().chain(self.partition_reasons()).collect()
    }

    fn quorum_reason(&self) -> Option<String> {
        let Self { own_id, roll, image, .. } = *self;
        if !roll.has_quorum() {
            return Some("the metadata quorum has no leader with a majority".into());
        }
        if !roll.voters.contains_key(&own_id) {
            return None;
        }
        if roll.is_changing {
            return Some("the voters of the metadata quorum are being changed".into());
        }
        let stays =
            |voter: &BrokerId| *voter != own_id && image.broker(*voter).is_some_and(BrokerRecord::is_live);
        let remaining: Vec<BrokerId> = roll.voters_with(VoterHealth::Available).filter(stays).collect();
        let left = remaining.len();
        let needed = roll.majority();
        let voters = roll.voters.len();
        if left >= needed {
            return None;
        }
        let shortage = format!("the metadata quorum would have {left} of {voters} voters and needs {needed}");
        let missing = roll.voters.keys().filter(|voter| **voter != own_id && !remaining.contains(voter));
        let missing: Vec<String> = missing.map(|voter| format!("broker {voter}")).collect();
        match missing.is_empty() {
            true => (!self.allow_downtime).then(|| format!("{shortage}: {PERMANENT}")),
            false => Some(format!("{shortage}: wait for {}", missing.join(", "))),
        }
    }

    fn partition_reasons(&self) -> Vec<String> {
        let mut degraded = Vec::new();
        let mut without_spare = Vec::new();
        for (id, topic) in &self.image.topics {
            for (partition, record) in
                topic.numbered().filter(|(_, record)| record.replicas.contains(self.own_id))
            {
                let left = record.isr.iter().filter(|member| self.can_take_over(record, *member)).count();
                if left >= usize::try_from(record.min_isr).unwrap_or(usize::MAX).max(1) {
                    continue;
                }
                let others_are_in_sync = left + 1 == record.replicas.len();
                let list = if others_are_in_sync { &mut without_spare } else { &mut degraded };
                list.push(TopicPartition { topic: *id, partition });
            }
        }
        let mut reasons = Vec::new();
        if !degraded.is_empty() {
            let names = partition_list(self.image, &degraded);
            reasons.push(format!(
                "too few in-sync replicas would remain for {names}: wait for the other replicas"
            ));
            reasons.extend(demotion_reasons(self.image, self.own_id));
        }
        if !without_spare.is_empty() && !self.allow_downtime {
            let names = partition_list(self.image, &without_spare);
            reasons.push(format!("every replica is needed for min.insync.replicas of {names}: {PERMANENT}"));
        }
        reasons
    }

    /// Whether an ISR member other than this broker is up, intact and able to append.
    fn can_take_over(&self, record: &PartitionRecord, member: BrokerId) -> bool {
        let is_healthy = |broker: &BrokerRecord| broker.is_live() && broker.disk == DiskCondition::Healthy;
        self.responsive.contains(&member)
            && !record.unfit.contains(member)
            && self.image.broker(member).is_some_and(is_healthy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{apply, epoch, fence, three_brokers};

    fn roll(voters: &[VoterHealth]) -> QuorumHealth {
        let voters = (1..).map(BrokerId).zip(voters.iter().copied()).collect();
        QuorumHealth { voters, leader: Some(BrokerId(1)), is_changing: false }
    }

    /// The reasons of broker 1, joined.
    fn reasons(
        image: &ClusterState,
        roll: &QuorumHealth,
        responsive: &[u32],
        allow_downtime: bool,
    ) -> String {
        let responsive = &responsive.iter().copied().map(BrokerId).collect();
        StopCheck { own_id: BrokerId(1), image, roll, responsive, allow_downtime }.reasons().join("\n")
    }

    #[test]
    fn remaining_voters_must_form_a_majority() {
        use VoterHealth::{Available, Unresponsive, WithoutVote};
        let state = three_brokers();
        let reasons_for = |roll: &QuorumHealth| reasons(&state, roll, &[2, 3], false);
        assert_eq!(reasons_for(&roll(&[Available; 3])), "");
        assert_eq!(reasons_for(&roll(&[WithoutVote, Available, Available])), "");
        for third in [Unresponsive, WithoutVote] {
            assert!(
                reasons_for(&roll(&[Available, Available, third]))
                    .ends_with("1 of 3 voters and needs 2: wait for broker 3")
            );
        }
        assert!(reasons_for(&QuorumHealth { leader: None, ..roll(&[Available; 3]) }).contains("no leader"));
        assert!(
            reasons_for(&QuorumHealth { is_changing: true, ..roll(&[Available; 3]) })
                .contains("being changed")
        );
        assert!(reasons_for(&roll(&[Available])).ends_with(PERMANENT));
        assert_eq!(reasons(&state, &roll(&[Available]), &[2, 3], true), "");
    }

    #[test]
    fn isr_member_that_is_silent_full_or_fenced_does_not_count() {
        let mut state = three_brokers();
        let roll = roll(&[VoterHealth::Available]);
        let expected = "too few in-sync replicas would remain for t/0: wait for the other replicas";
        assert_eq!(reasons(&state, &roll, &[2], true), expected);
        let full =
            Command::ReportDisk { broker: BrokerId(3), epoch: epoch(&state, 3), disk: DiskCondition::Full };
        apply(&mut state, &full);
        assert_eq!(reasons(&state, &roll, &[2, 3], true), expected);
        let mut state = three_brokers();
        fence(&mut state, 3);
        assert_eq!(reasons(&state, &roll, &[2, 3], true), expected);
    }
}
