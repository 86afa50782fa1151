//! Applies changes to the rates of replication throttles.

use crate::{ClusterState, Outcome, Rejection, throttles, topic_config::Values};
use cairn_base::ids::BrokerId;
use std::sync::Arc;

impl ClusterState {
    pub(crate) fn alter_throttles(
        &mut self,
        broker: Option<BrokerId>,
        set: &Values,
        reset: &[String],
    ) -> Result<Outcome, Rejection> {
        if let Some(broker) = broker.filter(|broker| !self.brokers.contains_key(broker)) {
            return Err(Rejection::Invalid(format!("broker {broker} is not registered")));
        }
        let mut values = self.throttles.of(broker).clone();
        values.retain(|name, _| !reset.contains(name));
        for (name, value) in set {
            values.insert(name.clone(), throttles::normalize(name, value)?);
        }
        let throttles = Arc::make_mut(&mut self.throttles);
        match broker {
            None => throttles.defaults = values,
            Some(broker) if values.is_empty() => drop(throttles.brokers.remove(&broker)),
            Some(broker) => drop(throttles.brokers.insert(broker, values)),
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, ConfigError, snapshot, throttles::LEADER_RATE};
    use cairn_base::{ids::ClusterId, levels::FeatureLevel};

    #[test]
    fn rates_and_new_defaults_need_level_3_and_survive_a_snapshot() {
        let one = |name: &str| Values::from([(name.to_owned(), "7".to_owned())]);
        for command in [
            Command::AlterThrottles { broker: None, set: one(LEADER_RATE), reset: Vec::new() },
            Command::AlterTopicDefaults { set: one("remote.copy.lag.ms"), reset: Vec::new() },
        ] {
            let cluster = Some(ClusterId(uuid::Uuid::from_u128(1)));
            let mut state = ClusterState { cluster, feature_level: FeatureLevel(2), ..ClusterState::new() };
            let result = state.encode_proposal(&command);
            assert!(matches!(result, Err(Rejection::Config(ConfigError::NeedsLevel { .. }))), "{result:?}");
            state.feature_level = FeatureLevel(3);
            state.apply(state.index.next(), &command).expect("valid");
            let (restored, _) =
                snapshot::decode::<()>(&snapshot::encode::<()>(&state, None)).expect("intact");
            assert_eq!(restored, state);
        }
    }
}
