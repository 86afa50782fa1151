//! What the console shows about topics besides their metadata: each broker's share of them, and the groups that read them.

use super::{Monitor, Produced};
use crate::{Access, AdmissionError, Context};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_metadata::{Topic, TopicConfig};
use std::{collections::HashMap, ops::Bound, time::Duration};

/// One broker's share of a topic.
#[derive(Debug, Default)]
pub struct TopicShare {
    /// The topic's name.
    pub name: String,
    /// `None` unless the caller may describe the topic's settings.
    pub config: Option<TopicConfig>,
    /// The number of replicas on the broker.
    pub replicas: u32,
    /// The number of partitions that the broker leads.
    pub leaders: u32,
    /// The number of the broker's replicas that are out of sync.
    pub out_of_sync: u32,
    /// Whether the fields below are complete. A broker can measure only its own open replicas.
    pub is_measured: bool,
    /// The size of the broker's replicas.
    pub replica_bytes: u64,
    /// The size of the replicas that the broker leads.
    pub leader_bytes: u64,
    /// What clients produced to the topic on this broker.
    pub produced: Produced,
}

impl Monitor {
    /// Returns a broker's share of the named topics, or of all, and the period that the traffic covers. Omits the topics that the
    /// caller may not describe. May block.
    pub fn topic_shares(
        &self,
        context: &Context,
        broker: BrokerId,
        names: &[String],
    ) -> Result<(Vec<TopicShare>, Duration), AdmissionError> {
        let view = self.status.base.view(context)?;
        let totals = self.produced();
        let now = self.status.base.clock.now();
        let (start, traffic) = self.state.lock().traffic.since_oldest(totals, now);
        let traffic = HashMap::from_iter(traffic);
        let topics: Vec<_> = match names {
            [] => view.visible_topics(Bound::Unbounded).collect(),
            _ => names.iter().filter_map(|name| view.visible_topic(name)).collect(),
        };
        let shares = topics.into_iter().map(|topic| {
            let is_allowed = view.permissions.allows(Access::topic(Operation::DescribeConfigs, &topic.name));
            TopicShare {
                config: topic.config().ok().filter(|_| is_allowed),
                ..self.share(topic, broker, &traffic)
            }
        });
        Ok((shares.collect(), now.since(start)))
    }

    fn share(
        &self,
        topic: &Topic,
        broker: BrokerId,
        traffic: &HashMap<TopicPartition, Produced>,
    ) -> TopicShare {
        let mut share = TopicShare {
            name: topic.name.clone(),
            is_measured: broker == self.status.base.id,
            ..TopicShare::default()
        };
        for (partition, record) in topic.numbered().filter(|(_, record)| record.replicas.contains(broker)) {
            let id = TopicPartition { topic: topic.id, partition };
            let is_leader = record.leader == Some(broker);
            share.replicas += 1;
            share.leaders += u32::from(is_leader);
            share.out_of_sync += u32::from(!record.isr.contains(broker));
            let Some(status) = share.is_measured.then(|| self.status.replicas.describe(id)).flatten() else {
                share.is_measured = false;
                continue;
            };
            share.replica_bytes += status.size_bytes;
            share.leader_bytes += if is_leader { status.size_bytes } else { 0 };
            let produced = traffic.get(&id).copied().unwrap_or_default();
            share.produced.records += produced.records;
            share.produced.bytes += produced.bytes;
        }
        share
    }

    /// Returns this broker's groups that have an offset in a topic and that the caller may describe. May block.
    pub fn topic_groups(&self, context: &Context, topic: &str) -> Result<Vec<String>, AdmissionError> {
        self.status.base.admission.admit(context, Access::topic(Operation::Describe, topic))?;
        let view = self.status.base.view(context)?;
        let id = view.visible_topic(topic).map(|topic| topic.id);
        let mut groups = self.status.coordinator.summaries();
        groups.retain(|summary| {
            summary.offsets.iter().any(|(partition, _)| Some(partition.topic) == id)
                && view.permissions.allows(Access::group(Operation::Describe, &summary.group))
        });
        Ok(groups.into_iter().map(|summary| summary.group).collect())
    }
}
