//! Describes and changes the settings of consumer groups. They are in the metadata, so any broker serves these calls.

use super::config_changes::check_unique;
use crate::{
    Access, AdmissionError, Broker, ConfigChange, ConfigChangeError, ConfigChanges, ConfigSource,
    ConfigSynonym, ConfigType, Context, DescribedConfig, TopicError, with_timeout,
};
use cairn_access::Operation;
use cairn_base::levels::Feature;
use cairn_metadata::{
    Command, ProposeError,
    group_config::{self, GroupSetting, SETTINGS},
    topic_config::Values,
};

impl Broker {
    /// Returns all settings of a group, which need not exist.
    ///
    /// # Errors
    /// The caller may not describe them, or the broker is shutting down.
    pub fn describe_group_configs(
        &self,
        context: &Context,
        group: &str,
    ) -> Result<Vec<DescribedConfig>, AdmissionError> {
        self.admission().admit(context, Access::group(Operation::DescribeConfigs, group))?;
        let image = self.image();
        let describe = |setting: &GroupSetting| {
            let own = image.group_configs.get(group).and_then(|values| setting.value_in(values));
            let sources = [(ConfigSource::Group, own), (ConfigSource::Default, Some(setting.default))];
            let synonyms = sources.into_iter().filter_map(|(source, value)| {
                Some(ConfigSynonym { name: setting.name, value: value?.as_millis().to_string(), source })
            });
            DescribedConfig {
                name: setting.name,
                synonyms: synonyms.collect(),
                read_only: false,
                config_type: ConfigType::Int,
                documentation: setting.documentation,
            }
        };
        Ok(SETTINGS.into_iter().map(describe).collect())
    }

    /// Changes a group's settings atomically. With `validate_only`, only checks the changes.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn alter_group_configs(
        &self,
        context: &Context,
        group: &str,
        changes: ConfigChanges,
        validate_only: bool,
    ) -> Result<(), TopicError> {
        let timeout = self.admission().admit(context, Access::group(Operation::AlterConfigs, group))?;
        let ((set, reset), image) = (resolve(changes)?, self.image());
        // Below the feature level there is no setting to reset.
        if set.is_empty() && (reset.is_empty() || !image.feature_level.allows(Feature::ConsumerGroups)) {
            return Ok(());
        }
        let command = Command::AlterGroup { group: group.to_owned(), set, reset };
        match validate_only {
            true => image.check(&command).map_err(ProposeError::Rejected)?,
            false => with_timeout(timeout, self.commit(command)).await.ok_or(TopicError::TimedOut)??,
        };
        Ok(())
    }
}

/// Returns the values to set and the names to reset. Ignores the reset of an unknown setting, as Kafka does.
fn resolve(changes: ConfigChanges) -> Result<(Values, Vec<String>), ConfigChangeError> {
    let (mut set, mut reset) = (Values::new(), Vec::new());
    match changes.without_unknown_resets(|name| group_config::setting(name).is_ok()) {
        ConfigChanges::Replace(values) => {
            check_unique(values.iter().map(|(name, _)| name))?;
            set.extend(values);
            let names = SETTINGS.into_iter().map(|setting| setting.name.to_owned());
            reset.extend(names.filter(|name| !set.contains_key(name)));
        }
        ConfigChanges::Incremental(changes) => {
            check_unique(changes.iter().map(|(name, _)| name))?;
            for (name, change) in changes {
                match change {
                    ConfigChange::Set(value) => drop(set.insert(name, value)),
                    ConfigChange::Reset => reset.push(name),
                    ConfigChange::Append(_) | ConfigChange::Subtract(_) => {
                        return Err(ConfigChangeError::NotAList { name: group_config::setting(&name)?.name });
                    }
                }
            }
        }
    }
    Ok((set, reset))
}
