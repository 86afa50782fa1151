//! Builds the command that creates a topic, and checks a topic's size and settings against this broker's limits.

use super::{FactorRules, NewTopic, TopicError, Topics};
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
    pub(super) fn partition_count(&self, new: &NewTopic) -> u32 {
        new.partitions.unwrap_or(self.base.limits().default_partitions)
    }

    pub(crate) fn creation_command(
        &self,
        image: &ClusterState,
        new: NewTopic,
        internal: bool,
    ) -> Result<Command, TopicError> {
        let partitions = self.partition_count(&new);
        // The limits are for clients' topics. A full cluster must still serve groups and transactions.
        if !internal {
            self.check_partitions(image, 0, partitions)?;
        }
        let rules = FactorRules::new(self.base.limits(), image);
        let replication_factor = match internal {
            true => rules.internal_factor(),
            false => rules.client_factor(new.replication_factor, &new.assignment)?,
        };
        Ok(Command::CreateTopic {
            topic: TopicId(self.base.host.random_id()),
            name: new.name,
            partitions,
            replication_factor,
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
