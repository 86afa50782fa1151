//! Demotes a broker for an operator, and ends a demotion. The metadata state machine moves its leaderships and replicas.

use crate::{Access, Admin, Context, TopicError, audit::Audit, host, with_timeout};
use cairn_access::Operation;
use cairn_base::{ids::BrokerId, levels::Feature};
use cairn_metadata::{ClusterState, Command, Demotion, ProposeError, Rejection};

impl Admin {
    /// Demotes a broker until an operator ends that. With `demoted` false, ends its demotion, also an automatic one.
    ///
    /// # Errors
    /// The broker does not exist, the feature level is too low, or the proposal failed.
    pub async fn demote(&self, context: &Context, broker: BrokerId, demoted: bool) -> Result<(), TopicError> {
        let timeout = self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        let attempt = || async {
            // The image may be stale. It has caught up once this no-op is applied.
            host::propose(&self.metadata, Command::AllocateProducerIds { count: 0 }).await?;
            if let Some(command) =
                plan(&self.metadata.image(), broker, demoted.then_some(Demotion::Operator))?
            {
                host::propose(&self.metadata, command).await?;
            }
            Ok::<(), ProposeError>(())
        };
        let change = async {
            match attempt().await {
                // The controller or another request may have changed the demotion since the plan.
                Err(ProposeError::Rejected(_)) => attempt().await,
                result => result,
            }
        };
        let audit = Audit::begin(if demoted { "demote_broker" } else { "cancel_demotion" }).broker(broker);
        with_timeout(timeout, audit.run(change)).await.ok_or(TopicError::TimedOut)??;
        Ok(())
    }
}

/// Returns the command that sets the broker's demotion to `to`, or `None` if it already is.
fn plan(image: &ClusterState, broker: BrokerId, to: Option<Demotion>) -> Result<Option<Command>, Rejection> {
    let from = image.broker(broker).ok_or(Rejection::UnknownBroker { broker })?.demotion;
    if from == to {
        return Ok(None);
    }
    let level = image.feature_level.get();
    let needed = Feature::MetadataFormat7.level().get();
    // A controller of an older release could not even read the command.
    if level < needed {
        return Err(Rejection::Invalid(format!(
            "a demotion needs feature level {needed}, but the cluster is at level {level}: finish the upgrade (cairn cluster status names the brokers that hold it back)"
        )));
    }
    Ok(Some(Command::SetDemotion { broker, from, to }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{demote, three_brokers};

    #[test]
    fn operator_takes_over_an_automatic_demotion_at_level_6() {
        let mut state = three_brokers();
        let broker = BrokerId(3);
        let to = Some(Demotion::Operator);
        assert!(plan(&state, broker, to).unwrap_err().to_string().contains("finish the upgrade"));
        assert_eq!(plan(&state, broker, None), Ok(None));
        demote(&mut state, 3, Demotion::Slow);
        assert_eq!(
            plan(&state, broker, to),
            Ok(Some(Command::SetDemotion { broker, from: Some(Demotion::Slow), to }))
        );
    }
}
