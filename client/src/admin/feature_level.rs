//! The cluster's feature level, and the brokers that keep it from rising.

use cairn_proto::v1;

/// The cluster's feature level. It rises by itself once every broker runs a version that supports a higher one.
///
/// ```no_run
/// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
/// let (_, features) = admin.cluster_status_and_level().await?;
/// for (broker_id, reason) in features.held_by {
///     println!("broker {broker_id} keeps the cluster at level {}: {reason:?}", features.level);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeatureLevelStatus {
    /// The current level. Versions below it cannot run in this cluster.
    pub level: u32,
    /// The highest level that the version of any responding broker supports.
    pub supported: u32,
    /// The brokers that keep `level` below `supported`, ascending by id.
    pub held_by: Vec<(u32, LevelHold)>,
}

/// Why a broker keeps the feature level from rising.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LevelHold {
    /// Its version supports no higher level.
    OlderVersion,
    /// It was started with `--feature-level-max`.
    Configured,
    /// It is fenced, shutting down, or a voter that has not registered.
    NotRunning,
    /// It could not be asked, so it may or may not hold the level.
    NoResponse,
}

/// Evaluates a status into which each broker's own report has been merged. Brokers of level 1 leave all levels at 0.
pub(super) fn from_status(status: &v1::StatusResponse) -> FeatureLevelStatus {
    let level = status.feature_level.max(1);
    let supported = status.brokers.iter().map(|broker| broker.feature_level_supported).fold(level, u32::max);
    let mut held_by = Vec::new();
    if supported > level {
        held_by.extend(
            status.brokers.iter().filter_map(|broker| Some((broker.broker_id, hold_reason(broker, level)?))),
        );
        let voters = status.quorum.iter().flat_map(|quorum| &quorum.voters).map(|voter| voter.broker_id);
        let unregistered =
            voters.filter(|voter| status.brokers.iter().all(|broker| broker.broker_id != *voter));
        held_by.extend(unregistered.map(|voter| (voter, LevelHold::NotRunning)));
        held_by.sort_by_key(|(broker, _)| *broker);
    }
    FeatureLevelStatus { level, supported, held_by }
}

fn hold_reason(broker: &v1::BrokerStatus, level: u32) -> Option<LevelHold> {
    if broker.fenced || broker.shutting_down {
        Some(LevelHold::NotRunning)
    } else if broker.version.is_empty() {
        Some(LevelHold::NoResponse)
    } else if broker.feature_level_supported <= level {
        Some(LevelHold::OlderVersion)
    } else {
        (broker.feature_level_max <= level).then_some(LevelHold::Configured)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(broker_id: u32, feature_level_max: u32, feature_level_supported: u32) -> v1::BrokerStatus {
        let version = "0.1.0".into();
        v1::BrokerStatus {
            broker_id,
            version,
            feature_level_max,
            feature_level_supported,
            ..Default::default()
        }
    }

    #[test]
    fn each_holder_is_named_with_its_reason() {
        let brokers = vec![
            broker(1, 2, 2),
            broker(2, 1, 2),
            broker(3, 0, 0),
            v1::BrokerStatus { broker_id: 5, fenced: true, ..Default::default() },
            v1::BrokerStatus { broker_id: 6, ..Default::default() },
        ];
        let voters = [1, 2, 4].map(|broker_id| v1::Voter { broker_id, ..Default::default() }).into();
        let quorum = Some(v1::Quorum { voters, ..Default::default() });
        let mut status = v1::StatusResponse { brokers, quorum, ..Default::default() };
        let held_by = vec![
            (2, LevelHold::Configured),
            (3, LevelHold::OlderVersion),
            (4, LevelHold::NotRunning),
            (5, LevelHold::NotRunning),
            (6, LevelHold::NoResponse),
        ];
        assert_eq!(from_status(&status), FeatureLevelStatus { level: 1, supported: 2, held_by });
        status.feature_level = 2;
        assert_eq!(from_status(&status), FeatureLevelStatus { level: 2, supported: 2, held_by: Vec::new() });
    }
}
