//! Starts erasures, and describes their progress from the metadata. No request names a key.

use crate::{Access, Admin, Context, TopicError, audit::Audit, host, with_timeout};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, MetadataIndex};
use cairn_metadata::{
    ClusterState, Command, DiskCondition, ErasureChange, ErasureStep, ErasureWait, ProposeError, Rejection,
    Topic,
};
use cairn_proto::v1::{self, ErasureResponse};
use std::collections::BTreeMap;

impl Admin {
    /// Starts an erasure of a compacted topic. With `validate_only`, only checks that it could.
    ///
    /// # Errors
    /// The topic is unknown, internal or not compacted, the feature level is too low, or the proposal failed.
    pub async fn start_erasure(
        &self,
        context: &Context,
        name: &str,
        validate_only: bool,
    ) -> Result<ErasureResponse, TopicError> {
        let timeout = self.base.admission.admit(context, Access::topic(Operation::Delete, name))?;
        let topic = self.topics.await_user_topic(name).await?;
        let image = self.base.image();
        let command = Command::AlterErasure(ErasureChange::Start { topic: topic.id });
        let response = ErasureResponse { backed_up: uses_store(&image, &topic), ..Default::default() };
        if validate_only {
            image.check(&command).map_err(ProposeError::Rejected)?;
            return Ok(response);
        }
        let start = Audit::begin("erase").topic(name).run(host::propose(&self.metadata, command));
        let committed = with_timeout(timeout, start).await.ok_or(TopicError::TimedOut)??;
        Ok(ErasureResponse { id: committed.index.get(), ..response })
    }

    /// Returns the progress of an erasure, or of a later one that has replaced it.
    ///
    /// # Errors
    /// The topic or the erasure is unknown, or the erasure cannot finish because the topic is no longer compacted.
    pub fn describe_erasure(
        &self,
        context: &Context,
        name: &str,
        id: MetadataIndex,
    ) -> Result<ErasureResponse, TopicError> {
        self.base.admission.admit(context, Access::topic(Operation::Describe, name))?;
        let image = self.base.image();
        if image.index < id {
            return Ok(ErasureResponse { id: id.get(), ..Default::default() });
        }
        let topic = image.topic_by_name(name).ok_or_else(|| TopicError::Unknown { name: name.into() })?;
        let Some(erasure) = image.erasures.get(&topic.id).filter(|erasure| erasure.id >= id) else {
            let reason = format!("the topic {name:?} has no erasure {id}: start another");
            return Err(ProposeError::Rejected(Rejection::Invalid(reason)).into());
        };
        if !erasure.pending.is_empty() && topic.config().is_ok_and(|config| !config.cleanup.compact) {
            let reason = format!(
                "the erasure has stopped, because the topic {name:?} is no longer compacted: its values may remain"
            );
            return Err(ProposeError::Rejected(Rejection::Invalid(reason)).into());
        }
        let mut waits = BTreeMap::<_, u32>::new();
        for wait in erasure.pending.keys().flat_map(|partition| image.erasure_waits(*partition)) {
            *waits.entry(explain(wait, &image, topic)).or_default() += 1;
        }
        let encode = |((broker, reason), partitions): ((Option<BrokerId>, &str), u32)| v1::ErasureWait {
            broker_id: broker.map(BrokerId::get),
            reason: reason.into(),
            partitions,
        };
        Ok(ErasureResponse {
            id: id.get(),
            complete: erasure.pending.is_empty(),
            waits: waits.into_iter().map(encode).collect(),
            quarantines: erasure.quarantines.iter().map(|broker| broker.get()).collect(),
            backed_up: uses_store(&image, topic),
            ..Default::default()
        })
    }
}

fn uses_store(image: &ClusterState, topic: &Topic) -> bool {
    image.tier_kind(topic).is_some() || image.tiering.cleanups.contains_key(&topic.id)
}

/// Returns the broker that a wait depends on, and its reason.
fn explain(wait: ErasureWait, image: &ClusterState, topic: &Topic) -> (Option<BrokerId>, &'static str) {
    let reason = match wait {
        ErasureWait::Broker(broker, step) => return (Some(broker), explain_step(broker, step, image)),
        ErasureWait::Leader => "the leader has not reported its high watermark",
        ErasureWait::Backup if image.tier_policy(topic).is_some_and(|policy| !policy.uploads) => {
            "the backup cannot be replaced while remote.log.copy.disable is set"
        }
        ErasureWait::Backup => "the leader has not replaced the backup; `cairn tier status` shows any error",
        ErasureWait::Cleanup => "the controller is deleting the objects from before tiering was turned off",
    };
    (None, reason)
}

fn explain_step(broker: BrokerId, step: Option<ErasureStep>, image: &ClusterState) -> &'static str {
    const DISK_FULL: &str = "its disk is full; free some space";
    let record = image.broker(broker);
    match step {
        _ if record.is_some_and(|record| record.fenced) => {
            "it is down; start it, or remove it from the cluster"
        }
        Some(ErasureStep::DiskFull) => DISK_FULL,
        _ if record.is_some_and(|record| record.disk == DiskCondition::Full) => DISK_FULL,
        Some(ErasureStep::DiskFailed) => {
            "a data directory has failed or is missing; `cairn doctor` shows which"
        }
        Some(ErasureStep::CatchingUp) => "its replica is catching up",
        Some(ErasureStep::OpenTransaction) => "a transaction is open; `cairn transaction list` shows it",
        Some(ErasureStep::Corrupt) => "its replica has a corrupt segment; `cairn doctor` shows the remedy",
        Some(ErasureStep::NotCompacted) => "cleanup.policy no longer includes compact",
        Some(ErasureStep::Compacting) => "it is compacting",
        Some(ErasureStep::Purging) => "it is removing old files and overwriting its journal",
        Some(ErasureStep::Done) | None => "it has not reported yet",
    }
}
