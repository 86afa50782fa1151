//! Describes and changes the settings of groups. They are in the metadata, so any broker serves these calls.

use super::config_changes::check_unique;
use crate::{
    Access, Admin, AdmissionError, ConfigChange, ConfigChangeError, ConfigChanges, ConfigSource,
    ConfigSynonym, ConfigType, Context, DescribedConfig, ListenerKind, TopicError, with_timeout,
};
use cairn_access::Operation;
use cairn_metadata::{
    ClusterState, Command, ConfigError, ProposeError,
    group_config::{self, DEAD_LETTER_TOPIC, GroupSetting, Kind, SETTINGS},
    topic_config::{DEAD_LETTERS_ENABLE, Values},
};

impl Admin {
    /// Returns all settings that a group can have. The group need not exist.
    ///
    /// # Errors
    /// The caller may not describe them, or the broker is shutting down.
    pub fn describe_group_configs(
        &self,
        context: &Context,
        group: &str,
    ) -> Result<Vec<DescribedConfig>, AdmissionError> {
        self.base.admission.admit(context, Access::group(Operation::DescribeConfigs, group))?;
        let image = self.base.image();
        let describe = |setting: &GroupSetting| {
            let own = image.group_configs.get(group).and_then(|values| values.get(setting.name));
            let sources = [
                (ConfigSource::Group, own.map(String::as_str)),
                (ConfigSource::Default, Some(setting.default)),
            ];
            let synonyms = sources.into_iter().filter_map(|(source, value)| {
                Some(ConfigSynonym { name: setting.name, value: value?.to_owned(), source })
            });
            DescribedConfig {
                name: setting.name,
                synonyms: synonyms.collect(),
                read_only: false,
                config_type: match setting.kind {
                    Kind::Number(..) => ConfigType::Int,
                    Kind::Boolean => ConfigType::Boolean,
                    Kind::Choice(_) | Kind::OffsetReset | Kind::Topic => ConfigType::Text,
                },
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
        let timeout = self.base.admission.admit(context, Access::group(Operation::AlterConfigs, group))?;
        let image = self.base.image();
        let authorize = |access: Access<'_>| self.base.admission.admit(context, access).map(drop);
        let command = group_command(&image, group, changes, context.listener, authorize)?;
        if matches!(&command, Command::AlterGroup { set, reset, .. } if set.is_empty() && reset.is_empty()) {
            return Ok(());
        }
        match validate_only {
            true => image.check(&command).map_err(ProposeError::Rejected)?,
            false => {
                with_timeout(timeout, self.topics.commit(command)).await.ok_or(TopicError::TimedOut)??
            }
        };
        Ok(())
    }

    /// Returns the own settings of each group whose settings the caller may describe, and whether other groups have any.
    pub fn list_group_configs(
        &self,
        context: &Context,
    ) -> Result<(Vec<(String, Values)>, bool), AdmissionError> {
        self.base.admission.admit(context, Access::Authenticated)?;
        let image = self.base.image();
        let permissions = self.base.security().permissions(&context.principal);
        let visible: Vec<_> = (image.group_configs.iter())
            .filter(|(group, _)| permissions.allows(Access::group(Operation::DescribeConfigs, group)))
            .map(|(group, values)| (group.clone(), values.clone()))
            .collect();
        let has_hidden = visible.len() < image.group_configs.len();
        Ok((visible, has_hidden))
    }
}

/// Returns the command that makes the changes, for a caller that may alter the group's settings.
pub(super) fn group_command(
    image: &ClusterState,
    group: &str,
    changes: ConfigChanges,
    listener: ListenerKind,
    authorize: impl Fn(Access<'_>) -> Result<(), AdmissionError>,
) -> Result<Command, TopicError> {
    let (set, reset) = resolve(changes)?;
    let dead_letter_topic = set.get(DEAD_LETTER_TOPIC.name).map(|name| name.trim());
    if let Some(topic) = dead_letter_topic.filter(|name| !name.is_empty()) {
        // The brokers will write to that topic on the caller's behalf.
        authorize(Access::topic(Operation::Write, topic))?;
        // Kafka's tools may create the topic later. Until it accepts dead letters, the queue keeps their records.
        if listener != ListenerKind::Kafka {
            check_dead_letter_topic(image, topic).map_err(|error| ProposeError::Rejected(error.into()))?;
        }
    }
    Ok(Command::AlterGroup { group: group.to_owned(), set, reset })
}

/// The metadata state machine does not check this, because a restore sets group settings before it creates topics.
fn check_dead_letter_topic(image: &ClusterState, name: &str) -> Result<(), ConfigError> {
    let allowed = match image.topic_by_name(name) {
        Some(topic) if topic.config()?.cleanup.compact => "a topic that is not compacted".into(),
        Some(topic) if topic.accepts_dead_letters() => return Ok(()),
        Some(_) => format!("a topic that has {DEAD_LETTERS_ENABLE}=true"),
        None => format!("a topic that exists, and create it with {DEAD_LETTERS_ENABLE}=true"),
    };
    Err(ConfigError::Value { name: DEAD_LETTER_TOPIC.name, value: name.chars().take(64).collect(), allowed })
}

/// Returns the values to set and the names to reset. Ignores the reset of an unknown setting, as Kafka does.
fn resolve(changes: ConfigChanges) -> Result<(Values, Vec<String>), ConfigChangeError> {
    let mut set = Values::new();
    let mut reset = Vec::new();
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
