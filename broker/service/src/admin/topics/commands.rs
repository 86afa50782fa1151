//! Builds the metadata commands that create and alter topics, within this broker's partition limits.

use super::{NewTopic, TopicChange, TopicError, normalized};
use crate::Broker;
use cairn_base::ids::TopicId;
use cairn_metadata::{
    ClusterState, Command, ConfigError, ProposeError, Topic,
    topic_config::{self, Values},
};
use uuid::Uuid;

impl Broker {
    pub(crate) fn creation_command(
        &self,
        image: &ClusterState,
        new: NewTopic,
        internal: bool,
    ) -> Result<Command, TopicError> {
        let partitions = new.partitions.unwrap_or(self.limits().default_partitions);
        self.check_partitions(image, 0, partitions)?;
        Ok(Command::CreateTopic {
            topic: TopicId(Uuid::new_v4()),
            name: new.name,
            partitions,
            replication_factor: new.replication_factor.unwrap_or(self.limits().default_replication_factor),
            assignment: new.assignment,
            configs: self.supported_settings(image, normalized(new.configs))?,
            internal,
        })
    }

    pub(crate) fn alteration_command(
        &self,
        image: &ClusterState,
        topic: &Topic,
        change: TopicChange,
    ) -> Result<Command, TopicError> {
        let TopicChange { partitions, assignment, set, mut reset, .. } = change;
        if let Some(total) = partitions {
            self.check_partitions(image, u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX), total)?;
        }
        // Tools reset every setting that they know. One that the feature level lacks cannot be set, so skip it.
        let level = image.feature_level;
        reset.retain(|name| topic_config::find(name).is_none_or(|setting| setting.exists_at(level)));
        let set = self.supported_settings(image, normalized(set))?;
        Ok(Command::AlterTopic { topic: topic.id, partitions, assignment, set, reset })
    }

    /// Rejects tiering without a store. The state machine cannot: it learns of a store only once a broker has reached it.
    fn supported_settings(&self, image: &ClusterState, settings: Values) -> Result<Values, TopicError> {
        if topic_config::enables_tiering(&settings) && self.tier().is_none() && image.tiering.store.is_none()
        {
            return Err(ProposeError::Rejected(ConfigError::NoTieredStorage.into()).into());
        }
        Ok(settings)
    }

    /// Checks that a topic may grow from `current` to `total` partitions. A new topic has none.
    fn check_partitions(&self, image: &ClusterState, current: u32, total: u32) -> Result<(), TopicError> {
        let topic_max = self.limits().partitions_per_topic_max;
        let max = self.limits().partitions_max;
        let in_cluster = u32::try_from(image.partition_count).unwrap_or(u32::MAX);
        let allowed = if total < current {
            format!(
                "the topic has {current} already, and partitions can only be added, up to {topic_max} (partitions-per-topic-max)"
            )
        } else if total == 0 || total > topic_max {
            format!("a topic has 1 to {topic_max} (partitions-per-topic-max)")
        } else if in_cluster.saturating_add(total - current) > max {
            format!("the cluster has {in_cluster} partitions and allows at most {max} (partitions-max)")
        } else {
            return Ok(());
        };
        Err(TopicError::Partitions { given: total.into(), allowed })
    }
}
