//! Decides the replication factor of a new topic, and enforces `replication-factor-min`. Does no I/O.
//!
//! A lower factor is raised instead of rejected, because Kafka Streams, Kafka Connect and Spring stop at a rejected topic.
//! A list of brokers cannot be raised without choosing others than the caller named, so a short one is rejected.

use super::TopicError;
use crate::Limits;
use cairn_metadata::{BrokerSet, ClusterState};

/// The factor that lets the metadata state machine choose.
const AUTOMATIC: u32 = 0;

/// What decides a replication factor, apart from the request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FactorRules {
    /// `default-replication-factor`.
    default: u32,
    /// `replication-factor-min`.
    min: u32,
    /// The number of replicas that [`AUTOMATIC`] gives now.
    automatic: u32,
    /// The number of brokers that are not being drained.
    brokers: u32,
}

impl FactorRules {
    pub(crate) fn new(limits: &Limits, image: &ClusterState) -> Self {
        let brokers = image.brokers.values().filter(|broker| !broker.retiring).count();
        Self {
            default: limits.default_replication_factor,
            min: limits.replication_factor_min,
            automatic: image.effective_default_factor(),
            brokers: u32::try_from(brokers).unwrap_or(u32::MAX),
        }
    }

    /// The number of replicas that a topic gets with `factor` in its command.
    pub(crate) fn replicas(self, factor: u32) -> u32 {
        if factor == AUTOMATIC { self.automatic } else { factor }
    }

    /// The factor of a client's topic that specifies none.
    pub(crate) fn default_factor(self) -> u32 {
        self.raised(self.default)
    }

    /// The factor of an internal topic. It never exceeds the brokers, because no group or transaction works without its topic,
    /// and Kafka clients retry without showing the error. The controller adds replicas, up to three, when brokers join.
    pub(crate) fn internal_factor(self) -> u32 {
        self.default_factor().min(self.brokers)
    }

    /// The factor of a client's topic.
    pub(super) fn client_factor(
        self,
        requested: Option<u32>,
        assignment: &[BrokerSet],
    ) -> Result<u32, TopicError> {
        let wanted = requested.unwrap_or(self.default);
        // The state machine checks that the other partitions have as many replicas as the first.
        if let Some(replicas) = assignment.first() {
            return check_minimum(self.min, replicas.len()).map(|()| wanted);
        }
        let factor = self.raised(wanted);
        if factor != wanted && factor > self.brokers {
            return Err(TopicError::TooFewBrokers { brokers: self.brokers, min: self.min });
        }
        Ok(factor)
    }

    fn raised(self, factor: u32) -> u32 {
        if self.replicas(factor) < self.min { self.min } else { factor }
    }
}

/// Rejects a reassignment that lowers a partition's replicas to fewer than `min`. A partition that has fewer may still move.
pub(crate) fn check_reassignment(min: u32, current: usize, wanted: usize) -> Result<(), TopicError> {
    if wanted < current { check_minimum(min, wanted) } else { Ok(()) }
}

/// Rejects fewer replicas than `min`. An empty list passes, because the state machine rejects it whatever the minimum is.
pub(crate) fn check_minimum(min: u32, given: usize) -> Result<(), TopicError> {
    match u32::try_from(given) {
        Ok(given) if (1..min).contains(&given) => Err(TopicError::TooFewReplicas { given, min }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(default: u32, min: u32, brokers: u32) -> FactorRules {
        FactorRules { default, min, automatic: if brokers < 3 { 1 } else { 3 }, brokers }
    }

    #[test]
    fn only_a_factor_below_the_minimum_is_raised() {
        let factor = |rules: FactorRules, requested| rules.client_factor(requested, &[]).ok();
        assert_eq!(factor(rules(AUTOMATIC, 1, 3), Some(1)), Some(1));
        assert_eq!(factor(rules(AUTOMATIC, 2, 3), Some(1)), Some(2));
        assert_eq!(factor(rules(AUTOMATIC, 2, 3), Some(3)), Some(3));
        assert_eq!(factor(rules(AUTOMATIC, 2, 3), None), Some(AUTOMATIC));
        assert_eq!(factor(rules(AUTOMATIC, 2, 2), None), Some(2));
        assert_eq!(factor(rules(1, 3, 3), None), Some(3));
    }

    #[test]
    fn minimum_above_the_broker_count_is_named_in_the_rejection() {
        let error = rules(AUTOMATIC, 3, 2).client_factor(Some(1), &[]).unwrap_err();
        assert!(error.to_string().contains("replication-factor-min is 3"), "{error}");
    }

    #[test]
    fn internal_factor_never_exceeds_the_brokers() {
        assert_eq!(rules(3, 1, 1).internal_factor(), 1);
        assert_eq!(rules(AUTOMATIC, 3, 2).internal_factor(), 2);
        assert_eq!(rules(1, 2, 3).internal_factor(), 2);
        assert_eq!(rules(AUTOMATIC, 1, 5).internal_factor(), AUTOMATIC);
    }

    #[test]
    fn reassignment_may_not_shrink_below_the_minimum() {
        for (current, wanted, is_allowed) in
            [(3, 2, false), (2, 1, false), (4, 3, true), (1, 1, true), (1, 2, true)]
        {
            assert_eq!(check_reassignment(3, current, wanted).is_ok(), is_allowed, "{current} to {wanted}");
        }
    }
}
