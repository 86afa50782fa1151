//! Brings demoted brokers back in sync before a planned stop of this broker, so that no ISR falls below its minimum.

use crate::{Status, with_timeout};
use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_metadata::{BrokerRecord, ClusterState, Command, Demotion, PartitionRecord};
use std::{collections::BTreeMap, time::Duration};

/// How long a stop waits for the demoted brokers to rejoin.
const RECALL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Status {
    /// Ends the automatic demotions of the brokers that must replace this one in an ISR, and waits a bounded time for them
    /// to rejoin. Returns a sentence for each needed broker that has not.
    pub async fn recall_demoted(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        let mut recalled = BTreeMap::new();
        let image = self.metadata.image();
        for (broker, partitions) in needed_standbys(&image, self.base.id) {
            if is_slow(&image, broker) {
                tracing::info!(
                    "ending the demotion of broker {broker}, which must be in sync before this broker stops"
                );
                recalled.insert(broker, partitions);
            } else {
                reasons.push(demotion_reason(broker));
            }
        }
        if !recalled.is_empty() && with_timeout(RECALL_TIMEOUT, self.rejoin(&mut recalled)).await.is_none() {
            let late = |broker: &BrokerId| {
                format!("the slow broker {broker} has not caught up within {RECALL_TIMEOUT:?}")
            };
            reasons.extend(recalled.keys().map(late));
        }
        reasons
    }

    /// Removes each broker from `awaited` once it has joined the ISRs of its partitions or has stopped.
    async fn rejoin(&self, awaited: &mut BTreeMap<BrokerId, Vec<TopicPartition>>) {
        loop {
            let image = self.metadata.image();
            awaited.retain(|broker, partitions| {
                let lags = |record: &PartitionRecord| {
                    record.replicas.contains(*broker) && !record.isr.contains(*broker)
                };
                is_live(&image, *broker) && partitions.iter().filter_map(|id| image.partition(*id)).any(lags)
            });
            if awaited.is_empty() {
                return;
            }
            // The controller may demote a broker again before it has caught up.
            for &broker in awaited.keys() {
                let end = Command::SetDemotion { broker, from: Some(Demotion::Slow), to: None };
                if is_slow(&image, broker)
                    && let Err(error) = self.metadata.propose(end).await
                {
                    tracing::debug!("cannot end the demotion of broker {broker} yet: {error}");
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Names each demoted broker that must be in sync before `own_id` stops, with the remedy.
pub(super) fn demotion_reasons(image: &ClusterState, own_id: BrokerId) -> impl Iterator<Item = String> {
    needed_standbys(image, own_id).into_keys().map(|broker| {
        if is_slow(image, broker) {
            format!("broker {broker} is demoted as slow and must be in sync first: SIGTERM to this broker does that, and writes are slow until this broker is back")
        } else {
            demotion_reason(broker)
        }
    })
}

fn demotion_reason(broker: BrokerId) -> String {
    format!(
        "broker {broker} is demoted and must be in sync first: run `cairn cluster demote {broker} --cancel`"
    )
}

fn is_live(image: &ClusterState, broker: BrokerId) -> bool {
    image.broker(broker).is_some_and(BrokerRecord::is_live)
}

fn is_slow(image: &ClusterState, broker: BrokerId) -> bool {
    image.broker(broker).is_some_and(|record| record.demotion == Some(Demotion::Slow))
}

/// For each live broker, the partitions where it is on standby and whose ISR would fall below the minimum without `own_id`.
fn needed_standbys(image: &ClusterState, own_id: BrokerId) -> BTreeMap<BrokerId, Vec<TopicPartition>> {
    let mut needed = BTreeMap::<BrokerId, Vec<TopicPartition>>::new();
    for (id, topic) in &image.topics {
        for (partition, record) in topic.numbered().filter(|(_, record)| record.isr.contains(own_id)) {
            if u32::try_from(record.isr.len()).is_ok_and(|members| members <= record.min_isr) {
                for broker in record.standby.iter().filter(|broker| is_live(image, *broker)) {
                    needed.entry(broker).or_default().push(TopicPartition { topic: *id, partition });
                }
            }
        }
    }
    needed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{PARTITION, demote, fence, three_brokers};

    #[test]
    fn only_a_member_of_a_minimal_isr_needs_a_live_standby() {
        let mut state = three_brokers();
        assert!(needed_standbys(&state, BrokerId(1)).is_empty());
        demote(&mut state, 3, Demotion::Slow);
        assert_eq!(needed_standbys(&state, BrokerId(1)), BTreeMap::from([(BrokerId(3), vec![PARTITION])]));
        assert!(needed_standbys(&state, BrokerId(3)).is_empty(), "the demoted broker may stop");
        fence(&mut state, 3);
        assert!(needed_standbys(&state, BrokerId(1)).is_empty());
    }
}
