//! Probes the registry for the doctor. Its partition can be healthy while the leader cannot load it.

use crate::{Schemas, with_timeout};
use cairn_coordinator::schemas::RegistryError;
use cairn_metadata::SCHEMAS_TOPIC;
use cairn_proto::v1::RegistryProblem;
use std::time::Duration;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

impl Schemas {
    /// Returns why reads fail, if this broker leads the registry.
    pub(crate) async fn registry_problem(&self) -> Option<RegistryProblem> {
        let image = self.base.image();
        let topic = image.topic_by_name(SCHEMAS_TOPIC)?;
        if self.registry_leader(&image) != Some(self.base.id) {
            return None;
        }
        let registry = &self.registry;
        let external = !topic.internal;
        // A probe must not load another registry's topic into memory. One with several partitions fails without loading.
        if external && topic.partitions.len() == 1 && registry.problem().is_none() {
            return None;
        }
        let reason = match with_timeout(PROBE_TIMEOUT, registry.read()).await {
            // The partition's availability covers a leadership that cannot be proved.
            Some(Ok(_) | Err(RegistryError::NotLeader)) => return None,
            Some(Err(RegistryError::Unavailable(reason))) => reason,
            Some(Err(error)) => error.to_string(),
            None if registry.loaded().is_some() => return None,
            None => format!("the broker has not finished loading {SCHEMAS_TOPIC}"),
        };
        Some(RegistryProblem { reason, external })
    }
}
