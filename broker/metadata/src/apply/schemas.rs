//! Adopts the topic of an external schema registry.

use super::links::promote_if_linked;
use crate::{
    ClusterState, Outcome, Rejection, SCHEMAS_TOPIC, Topic, schemas_topic_configs,
    topic_config::REMOTE_STORAGE_ENABLE,
};
use cairn_base::ids::TopicId;
use std::sync::Arc;

impl ClusterState {
    pub(crate) fn adopt_schemas(&mut self, id: TopicId) -> Result<Outcome, Rejection> {
        self.tiering.check_not_restoring()?;
        let topic = self.topic(id).filter(|topic| topic.name == SCHEMAS_TOPIC);
        let mut topic = Topic::clone(topic.ok_or(Rejection::UnknownTopic { topic: id })?);
        if topic.internal {
            return Ok(Outcome::Done);
        }
        if topic.partitions.len() != 1 {
            return Err(Rejection::Invalid(format!(
                "the topic {SCHEMAS_TOPIC} has {} partitions, but the registry needs exactly one: \
                 export its schemas, delete the topic and register them in IMPORT mode",
                topic.partitions.len()
            )));
        }
        // Turning this setting off would be a request to delete the topic's backup.
        topic.configs.retain(|name, _| name == REMOTE_STORAGE_ENABLE);
        topic.configs.extend(schemas_topic_configs());
        topic.internal = true;
        topic.defaults = self.defaults_for(true);
        self.reconfigure_partitions(&mut topic)?;
        promote_if_linked(&mut topic);
        self.put_topic(Arc::new(topic));
        self.schema_ids.mark_adopted();
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests;
