//! Describes and changes the cluster-wide defaults of topic settings. Requests may name a default by its topic setting
//! or by Kafka's broker-level name.

use super::configs::{DescribedConfig, describe_setting};
use crate::{
    Access, Admin, AdmissionError, ConfigChange, ConfigChangeError, ConfigChanges, Consent, Context,
    RecordDeletion, TopicError, with_timeout,
};
use cairn_access::Operation;
use cairn_metadata::{
    ClusterState, Command, ConfigError,
    topic_config::{self, Values},
};

/// The cluster-wide defaults.
#[derive(Clone, Debug)]
pub struct DescribedDefaults {
    /// The name of each topic setting, and its default under Kafka's broker-level name.
    pub defaults: Vec<(&'static str, DescribedConfig)>,
    /// Why defaults in the brokers' configuration are not in force.
    pub pending: Vec<String>,
}

/// Describes each default under its broker-level name, paired with its topic-level name.
pub(super) fn describe_defaults(image: &ClusterState, replicas: u32) -> Vec<(&'static str, DescribedConfig)> {
    topic_config::SETTINGS
        .iter()
        .filter_map(|setting| {
            let described = describe_setting(setting, &Values::new(), &image.topic_defaults, replicas)?;
            Some((setting.name, DescribedConfig { name: setting.broker_name?, ..described }))
        })
        .collect()
}

/// Rewrites the changes with topic-level names, and with values in the settings' units.
fn with_topic_names(changes: ConfigChanges) -> Result<ConfigChanges, ConfigError> {
    let parse = |(name, value): (String, String)| {
        topic_config::parse_default(&name, &value).map(|(setting, value)| (setting.name.to_owned(), value))
    };
    let rename = |(name, change): (String, ConfigChange)| match change {
        ConfigChange::Set(value) => {
            parse((name, value)).map(|(name, value)| (name, ConfigChange::Set(value)))
        }
        other => topic_config::default_setting(&name).map(|setting| (setting.name.to_owned(), other)),
    };
    match changes {
        ConfigChanges::Replace(values) => {
            values.into_iter().map(parse).collect::<Result<_, _>>().map(ConfigChanges::Replace)
        }
        ConfigChanges::Incremental(changes) => {
            changes.into_iter().map(rename).collect::<Result<_, _>>().map(ConfigChanges::Incremental)
        }
    }
}

impl Admin {
    /// Returns the defaults that are in force.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn describe_topic_defaults(&self, context: &Context) -> Result<DescribedDefaults, AdmissionError> {
        let image = self.base.image_for(context, Operation::DescribeConfigs)?;
        let defaults = describe_defaults(&image, self.default_replication_factor(&image));
        let permissions = self.base.security().permissions(&context.principal);
        let pending = image.pending_defaults_for(|topic| permissions.may_describe_topic(topic));
        Ok(DescribedDefaults { defaults, pending })
    }

    /// Changes the defaults that are set at run time, atomically. With `validate_only`, only checks the changes. Returns
    /// the records that they delete.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn alter_topic_defaults(
        &self,
        context: &Context,
        changes: ConfigChanges,
        consent: Consent,
        validate_only: bool,
    ) -> Result<Vec<RecordDeletion>, TopicError> {
        let timeout = self.base.admission.admit(context, Access::cluster(Operation::AlterConfigs))?;
        let changes = with_topic_names(changes).map_err(ConfigChangeError::Config)?;
        let alter = async {
            let _exclusive = self.config_changes.write().await;
            let image = self.base.image();
            let (set, reset) = changes.resolve(&image.topic_defaults.cluster, &image.topic_defaults)?;
            if set.is_empty() && reset.is_empty() {
                return Ok(Vec::new());
            }
            let command = Command::AlterTopicDefaults { set, reset };
            let is_visible =
                |topic: &str| self.base.security().permissions(&context.principal).may_describe_topic(topic);
            self.commit_settings(command, consent, validate_only, &is_visible).await
        };
        let altered = with_timeout(timeout, alter).await.unwrap_or(Err(TopicError::TimedOut));
        altered.map_err(|error| error.redacted(&self.base.security().permissions(&context.principal)))
    }
}
