//! The cluster's feature level in the metadata: how it rises, and which commands it allows. Pure.
//!
//! * The level rises only to what every registered broker has reported under its current registration.
//! * From then on, only brokers that support the level can register.
//! * A command that needs a higher level is rejected both before it is proposed and when it is applied.

use crate::{
    ClusterState, Command, ConfigError, Outcome, Registration, Rejection, SCHEMAS_TOPIC,
    TieringChange::{Ownership, ReportLogs, ReportLosses},
    model::{plant::is_planted, topic_config},
};
use cairn_access::Acl;
use cairn_base::{
    ids::{BrokerEpoch, BrokerId},
    levels::{Feature, FeatureLevel},
};
use std::net::IpAddr;

impl ClusterState {
    /// The level that a broker reports whose configuration limits it to `limit`: never less than the cluster's.
    pub fn level_to_report(&self, limit: FeatureLevel) -> FeatureLevel {
        limit.min(FeatureLevel::LATEST).max(self.feature_level)
    }

    /// The `level_max` of that broker's registration. `None` at level 1, whose builds reject unknown fields.
    pub fn level_to_register(&self, limit: FeatureLevel) -> Option<FeatureLevel> {
        self.feature_level.allows(Feature::MetadataFormat3).then(|| self.level_to_report(limit))
    }

    /// Encodes a command that is to be proposed, in the format of this state's level.
    ///
    /// # Errors
    /// The level does not allow the command.
    pub fn encode_proposal(&self, command: &Command) -> Result<Vec<u8>, Rejection> {
        self.check_level(command)?;
        if is_planted!(self, NewestFormatStamped) {
            return Ok(command.encode(FeatureLevel::LATEST));
        }
        Ok(command.encode(self.feature_level))
    }

    /// Rejects a command that uses a feature above the cluster's level. Every gated command or field is listed here.
    pub(super) fn check_level(&self, command: &Command) -> Result<(), Rejection> {
        match command {
            Command::RegisterBroker(registration) => self.check_registered_level(registration),
            Command::CreateTopic { name, configs, internal: true, .. } if name == SCHEMAS_TOPIC => {
                self.require(Feature::Schemas, "the schema registry")?;
                self.check_settings(configs, &[])
            }
            Command::AllocateSchemaId { .. }
            | Command::ReserveSchemaId { .. }
            | Command::AdoptSchemas { .. } => self.require(Feature::Schemas, "the schema registry"),
            Command::CreateTopic { configs, .. } => self.check_settings(configs, &[]),
            Command::CreateLinkedTopic { create, .. } => {
                self.require(Feature::Links, "a link")?;
                self.check_level(create)
            }
            Command::LinkTopic { .. }
            | Command::PromoteTopic { .. }
            | Command::Restore(crate::RestoreStep::Topic(crate::RestoredTopic { link: Some(_), .. })) => {
                self.require(Feature::Links, "a link")
            }
            Command::Restore(crate::RestoreStep::Copied) => {
                self.require(Feature::MetadataFormat6, "a restore from a read-only store")
            }
            Command::AlterSecurity(crate::SecurityChange::CreateLoginSecret(_)) => {
                self.require(Feature::MetadataFormat6, "the secret for logins")
            }
            Command::AlterSecurity(crate::SecurityChange::RememberRemovedAcls(_)) => {
                self.require(Feature::MetadataFormat6, "a restore of removed ACLs")
            }
            Command::AlterTiering(Ownership(crate::OwnershipChange::Claim(claim)))
                if claim.anchor.is_some() =>
            {
                self.require(Feature::BoundedClaims, "a claim with an anchor")
            }
            Command::AlterErasure(_) => self.require(Feature::MetadataFormat7, "an erasure"),
            Command::SetDemotion { .. } => self.require(Feature::MetadataFormat7, "demoting a broker"),
            Command::RaiseProducerIds { .. } => {
                self.require(Feature::MetadataFormat7, "a floor for producer ids")
            }
            Command::AlterTopic { set, reset, .. } => self.check_settings(set, reset),
            Command::AlterTopicDefaults { .. } | Command::ReportTopicDefaults { .. }
                if !self.feature_level.allows(Feature::TopicDefaults) =>
            {
                Err(self.needs_level(Feature::TopicDefaults, "a cluster-wide default"))
            }
            Command::AlterTopicDefaults { set, reset } => self.check_settings(set, reset),
            Command::ReportTopicDefaults { values, .. } => self.check_settings(values, &[]),
            Command::ReportLogEnds { ends, .. } if ends.iter().all(|end| end.history.is_none()) => Ok(()),
            Command::ReportLogEnds { .. } | Command::DisputeLeaders { .. } => {
                self.require(Feature::ComparedLogs, "a comparison of logs")
            }
            Command::AlterThrottles { .. } => self.require(Feature::ReplicationThrottles, "a throttle"),
            Command::AlterGroup { set, reset, .. } => {
                self.require(Feature::ConsumerGroups, "a group setting")?;
                let check = |name: &String| crate::group_config::check_level(name, self.feature_level);
                Ok(set.keys().chain(reset).try_for_each(check)?)
            }
            Command::AlterSecurity(_) | Command::ReportListeners { .. }
                if !self.feature_level.allows(Feature::Security) =>
            {
                Err(Rejection::Invalid(format!(
                    "users, ACLs, quotas and named listeners need feature level {}, but the cluster is at level {}: upgrade all brokers",
                    Feature::Security.level(),
                    self.feature_level
                )))
            }
            Command::AlterSecurity(crate::SecurityChange::CreateAcls(acls)) => {
                Ok(acls.iter().try_for_each(|acl| Self::check_acl_level(acl, self.feature_level))?)
            }
            Command::AlterSecurity(crate::SecurityChange::AlterQuotas { values, .. })
                if !self.feature_level.allows(Feature::MutationQuota)
                    && values.contains_key(&cairn_access::QuotaKey::ControllerMutationRate) =>
            {
                Err(self.needs_level(Feature::MutationQuota, "controller_mutation_rate"))
            }
            Command::AlterSecurity(crate::SecurityChange::CreateSecret(_)) => {
                self.require(Feature::MetadataFormat5, "the cluster's secret")
            }
            Command::AlterTiering(Ownership(_)) => self.require(Feature::StoreOwnership, "a claim"),
            Command::AlterTiering(ReportLogs(_)) => self.require(Feature::BackupCatchUp, "a log report"),
            Command::AlterTiering(ReportLosses(_)) => self.require(Feature::LostObjects, "a lost object"),
            Command::CommitTiers { .. }
            | Command::RaiseTierStarts { .. }
            | Command::AlterTiering(_)
            | Command::Restore(_) => self.require(Feature::Tiering, "tiered storage"),
            Command::AlterBalancer { .. }
            | Command::StartRebalance { .. }
            | Command::FinishRebalance { .. }
            | Command::CancelRebalance
            | Command::DecommissionBroker { .. }
                if !self.feature_level.allows(Feature::Balancer) =>
            {
                Err(Rejection::Invalid(format!(
                    "balancing and decommissioning need feature level {}, but the cluster is at level {}: upgrade all brokers",
                    Feature::Balancer.level(),
                    self.feature_level
                )))
            }
            _ => Ok(()),
        }
    }

    /// Checks that every broker of a cluster at `level` stores and enforces this ACL. Brokers of a lower level reject the
    /// command that creates it, so they would miss a denial.
    /// An ACL that no level can store passes, because applying it gives a better error.
    fn check_acl_level(acl: &Acl, level: FeatureLevel) -> Result<(), ConfigError> {
        let has_name = |kind: &str| acl.principal.strip_prefix(kind).is_some_and(|name| !name.is_empty());
        let is_group = has_name("Group:") && acl.principal != "Group:*";
        let (feature, subject) = if acl.check_storable().is_err() {
            return Ok(());
        } else if acl.host != "*" && acl.host.parse::<IpAddr>().is_err() {
            (Feature::AclSubnets, "an ACL whose host is not one IP address")
        } else if is_group {
            (Feature::GroupPrincipals, "an ACL for Group:NAME")
        } else if has_name("User:") {
            return Ok(());
        } else {
            (Feature::AclSubnets, "an ACL for neither User:NAME nor Group:NAME")
        };
        match level.allows(feature) {
            true => Ok(()),
            false => Err(ConfigError::NeedsLevel { subject: subject.into(), needed: feature.level(), level }),
        }
    }

    fn needs_level(&self, feature: Feature, subject: &str) -> Rejection {
        ConfigError::NeedsLevel {
            subject: subject.into(),
            needed: feature.level(),
            level: self.feature_level,
        }
        .into()
    }

    fn require(&self, feature: Feature, subject: &str) -> Result<(), Rejection> {
        let needed = feature.level();
        let level = self.feature_level;
        match level.allows(feature) {
            true => Ok(()),
            false => Err(ConfigError::NeedsLevel { subject: subject.into(), needed, level }.into()),
        }
    }

    fn check_registered_level(&self, registration: &Registration) -> Result<(), Rejection> {
        let broker = registration.broker;
        let level = self.feature_level;
        if registration.level_max.is_some() && !level.allows(Feature::MetadataFormat3) {
            return Err(Rejection::Invalid(format!(
                "a registration has no level_max at feature level {level}"
            )));
        }
        match registration.level_max.unwrap_or(FeatureLevel::FIRST) {
            level_max if level_max < level => Err(Rejection::Invalid(format!(
                "broker {broker} supports feature level {level_max}, but the cluster is at level {level}: start a newer version"
            ))),
            _ => Ok(()),
        }
    }

    fn check_settings(&self, set: &topic_config::Values, reset: &[String]) -> Result<(), Rejection> {
        if is_planted!(self, SettingNotGated) {
            return Ok(());
        }
        let set = set.iter().map(|(name, value)| (name, Some(value.as_str())));
        let mut changes = set.chain(reset.iter().map(|name| (name, None)));
        Ok(changes
            .try_for_each(|(name, value)| topic_config::check_level(name, value, self.feature_level))?)
    }

    pub(super) fn raise_level(
        &mut self,
        level: FeatureLevel,
        brokers: &[(BrokerId, BrokerEpoch)],
    ) -> Result<Outcome, Rejection> {
        let current = self.feature_level;
        if level <= current || level > FeatureLevel::LATEST {
            return Err(Rejection::Invalid(format!("feature level {current} cannot be raised to {level}")));
        }
        if !self.registrations().eq(brokers.iter().copied()) {
            return Err(Rejection::Invalid(format!(
                "the registered brokers have changed since they reported feature level {level}"
            )));
        }
        self.feature_level = level;
        if !current.allows(Feature::RecreatedTopics) {
            self.record_earlier_producers();
        }
        if !current.allows(Feature::MetadataFormat7) && level.allows(Feature::MetadataFormat7) {
            self.keep_function_letters();
        }
        Ok(Outcome::Done)
    }

    /// Every registered broker, fenced or not, in ascending order.
    pub(crate) fn registrations(&self) -> impl Iterator<Item = (BrokerId, BrokerEpoch)> {
        let brokers =
            self.brokers.iter().filter(|(_, record)| !(is_planted!(self, FencedNotCounted) && record.fenced));
        brokers.map(|(broker, record)| (*broker, record.epoch))
    }
}

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;
