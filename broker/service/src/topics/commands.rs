//! Builds the command that creates a topic, and checks a topic's size and settings against this broker's limits.

use super::{NewTopic, TopicError, Topics};
use cairn_base::ids::TopicId;
use cairn_metadata::{
    ClusterState, Command, ConfigError, ProposeError,
    topic_config::{self, Values},
};

/// Converts the values to the form that the metadata stores.
pub(crate) fn normalized(mut values: Values) -> Values {
    for (name, value) in &mut values {
        *value = topic_config::normalize(name, value);
    }
    values
}

impl Topics {
    pub(crate) fn creation_command(
        &self,
        image: &ClusterState,
        new: NewTopic,
        internal: bool,
    ) -> Result<Command, TopicError> {
        let partitions = new.partitions.unwrap_or(self.base.limits().default_partitions);
        self.check_partitions(image, 0, partitions)?;
        Ok(Command::CreateTopic {
            topic: TopicId(self.base.host.random_id()),
            name: new.name,
            partitions,
            replication_factor: new
                .replication_factor
                .unwrap_or(self.base.limits().default_replication_factor),
            assignment: new.assignment,
            configs: self.supported_settings(image, normalized(new.configs))?,
            internal,
        })
    }

    /// Rejects tiering without a store. The state machine cannot: it learns of a store only once a broker has reached it.
    pub(crate) fn supported_settings(
        &self,
        image: &ClusterState,
        settings: Values,
    ) -> Result<Values, TopicError> {
        if topic_config::enables_tiering(&settings)
            && self.tier.get().is_none()
            && image.tiering.store.is_none()
        {
            return Err(ProposeError::Rejected(ConfigError::NoTieredStorage.into()).into());
        }
        Ok(settings)
    }

    /// Checks that a topic may grow from `current` to `total` partitions. A new topic has none.
    pub(crate) fn check_partitions(
        &self,
        image: &ClusterState,
        current: u32,
        total: u32,
    ) -> Result<(), TopicError> {
        let topic_max = self.base.limits().partitions_per_topic_max;
        let max = self.base.limits().partitions_max;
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
