//! Full and incremental changes to topic settings. Changing a list depends on its current value, so these changes hold
//! an exclusive lock and no update is lost.

use super::configs::{ConfigType, config_type};
use crate::{Access, Admin, ConfigChangeError, Consent, Context, TopicChange, TopicError, with_timeout};
use cairn_access::Operation;
use cairn_metadata::{
    throttles::only_selects_replicas,
    topic_config::{self, TopicDefaults},
};
use std::collections::{BTreeMap, BTreeSet};

/// A change to one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets the value.
    Set(String),
    /// Resets the setting to its default.
    Reset,
    /// Adds these comma-separated items to the list, skipping those already present.
    Append(String),
    /// Removes these comma-separated items from the list.
    Subtract(String),
}

/// A change to a topic's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChanges {
    /// Sets these values and resets all other settings to their defaults.
    Replace(Vec<(String, String)>),
    /// Applies these changes and leaves all other settings unchanged.
    Incremental(Vec<(String, ConfigChange)>),
}

/// Values to set, and names to reset to their defaults.
type Resolved = (BTreeMap<String, String>, Vec<String>);

impl ConfigChanges {
    /// The settings that the changes name.
    pub(super) fn names(&self) -> Vec<&str> {
        match self {
            Self::Replace(values) => values.iter().map(|(name, _)| name.as_str()).collect(),
            Self::Incremental(changes) => changes.iter().map(|(name, _)| name.as_str()).collect(),
        }
    }

    /// Drops the resets of names that are not `is_known`. Kafka ignores them, and its tools rely on that: the
    /// reassignment tool resets its throttles whenever it checks progress.
    pub(super) fn without_unknown_resets(mut self, is_known: impl Fn(&str) -> bool) -> Self {
        if let Self::Incremental(changes) = &mut self {
            changes.retain(|(name, change)| *change != ConfigChange::Reset || is_known(name));
        }
        self
    }

    /// Resolves the changes against the `current` values and their `defaults`. Does not validate the values.
    pub(super) fn resolve(
        self,
        current: &BTreeMap<String, String>,
        defaults: &TopicDefaults,
    ) -> Result<Resolved, ConfigChangeError> {
        let mut set = BTreeMap::new();
        let mut reset = Vec::new();
        match self {
            Self::Replace(values) => {
                check_unique(values.iter().map(|(name, _)| name))?;
                set.extend(values);
                let settings = topic_config::resettable(current);
                reset.extend(settings.filter(|name| !set.contains_key(*name)).map(str::to_owned));
            }
            Self::Incremental(changes) => {
                check_unique(changes.iter().map(|(name, _)| name))?;
                for (name, change) in changes {
                    match change {
                        ConfigChange::Reset => reset.push(name),
                        change => {
                            let value = apply_change(&name, change, current, defaults)?;
                            set.insert(name, value);
                        }
                    }
                }
            }
        }
        Ok((set, reset))
    }
}

pub(super) fn check_unique<'a>(names: impl Iterator<Item = &'a String>) -> Result<(), ConfigChangeError> {
    let mut seen = BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            return Err(ConfigChangeError::Duplicate { name: name.chars().take(64).collect() });
        }
    }
    Ok(())
}

/// Computes the setting's value after `change`.
fn apply_change(
    name: &str,
    change: ConfigChange,
    current: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
) -> Result<String, ConfigChangeError> {
    let (items, append) = match change {
        ConfigChange::Set(value) => return Ok(value),
        ConfigChange::Append(items) => (items, true),
        ConfigChange::Subtract(items) => (items, false),
        ConfigChange::Reset => (String::new(), false),
    };
    let setting = topic_config::setting(name)?;
    if config_type(setting) != ConfigType::List {
        return Err(ConfigChangeError::NotAList { name: setting.name });
    }
    let current_value = defaults.sources(setting, current).next().map_or("", |(_, value)| value);
    let mut list: Vec<&str> = list_items(current_value).collect();
    if append {
        for item in list_items(&items) {
            if !list.contains(&item) {
                list.push(item);
            }
        }
    } else {
        list.retain(|item| !list_items(&items).any(|removed| removed == *item));
    }
    Ok(list.join(","))
}

fn list_items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

impl Admin {
    /// Changes a topic's settings atomically, for Kafka's APIs.
    /// With `validate_only`, only checks the changes. An empty change succeeds.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn alter_topic_configs(
        &self,
        context: &Context,
        name: &str,
        changes: ConfigChanges,
        validate_only: bool,
    ) -> Result<(), TopicError> {
        let timeout = self.base.admission.admit(context, Access::topic(Operation::AlterConfigs, name))?;
        let alter = async {
            // Another broker may have created the topic a moment ago.
            self.topics.await_topic(name).await?;
            let _exclusive = self.config_changes.write().await;
            let topic = match only_selects_replicas(changes.names()) {
                true => self.topics.topic_named(name)?,
                false => self.topics.user_topic(name)?,
            };
            let changes = changes.without_unknown_resets(|name| topic_config::find(name).is_some());
            let (set, reset) = changes.resolve(&topic.configs, &topic.defaults)?;
            if set.is_empty() && reset.is_empty() {
                return Ok(());
            }
            let change = TopicChange {
                name: name.to_owned(),
                partitions: None,
                assignment: Vec::new(),
                set,
                reset,
                consent: Consent::Given,
                validate_only,
            };
            self.alter(change).await.map(drop)
        };
        with_timeout(timeout, alter).await.ok_or(TopicError::TimedOut)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn resolve_one(
        current: &[(&str, &str)],
        name: &str,
        change: ConfigChange,
    ) -> Result<Resolved, ConfigChangeError> {
        ConfigChanges::Incremental(vec![(name.to_owned(), change)])
            .resolve(&map(current), &TopicDefaults::default())
    }

    #[test]
    fn replacing_resets_unnamed_settings() {
        let values = vec![("retention.ms".to_owned(), "1".to_owned())];
        let (set, reset) =
            ConfigChanges::Replace(values).resolve(&map(&[]), &TopicDefaults::default()).expect("changes");
        assert_eq!(set, map(&[("retention.ms", "1")]));
        let ungated = topic_config::SETTINGS.iter().filter(|setting| setting.level_one.is_some());
        assert_eq!(reset.len(), ungated.count() - 1);
        assert!(!reset.contains(&"retention.ms".to_owned()) && reset.contains(&"segment.ms".to_owned()));
    }

    #[test]
    fn append_and_subtract_start_from_the_current_list() {
        let append = |items: &str| ConfigChange::Append(items.to_owned());
        let subtract = |items: &str| ConfigChange::Subtract(items.to_owned());
        let policy = |current: &[(&str, &str)], change| {
            let (set, reset) = resolve_one(current, "cleanup.policy", change).expect("a list");
            assert!(reset.is_empty());
            set.get("cleanup.policy").cloned().expect("a value")
        };
        // An unset list starts from its default.
        assert_eq!(policy(&[], append("compact")), "delete,compact");
        assert_eq!(policy(&[], append(" compact , delete,compact")), "delete,compact");
        let both = [("cleanup.policy", "compact, delete")];
        assert_eq!(policy(&both, append("delete")), "compact,delete");
        assert_eq!(policy(&both, subtract("compact")), "delete");
        assert_eq!(policy(&both, subtract("compact,delete")), "");
        assert_eq!(policy(&both, subtract("other")), "compact,delete");
        let rejected = resolve_one(&[], "retention.ms", append("1")).expect_err("not a list");
        assert_eq!(rejected, ConfigChangeError::NotAList { name: "retention.ms" });
        let rejected = resolve_one(&[], "cleanup.polic", subtract("x")).expect_err("unknown");
        assert!(rejected.to_string().contains("cleanup.policy"), "{rejected}");
    }

    #[test]
    fn set_and_reset_resolve_and_duplicate_names_are_rejected() {
        let (set, reset) = resolve_one(&[], "retention.ms", ConfigChange::Set("1".into())).expect("changes");
        assert_eq!((set, reset), (map(&[("retention.ms", "1")]), Vec::new()));
        let (set, reset) = resolve_one(&[], "retention.ms", ConfigChange::Reset).expect("changes");
        assert_eq!((set, reset), (map(&[]), vec!["retention.ms".to_owned()]));
        let duplicates = vec![("a".to_owned(), ConfigChange::Reset); 2];
        let rejected = ConfigChanges::Incremental(duplicates)
            .resolve(&map(&[]), &TopicDefaults::default())
            .expect_err("twice");
        assert_eq!(rejected, ConfigChangeError::Duplicate { name: "a".into() });
        let duplicates = vec![("x".repeat(1 << 20), String::new()); 2];
        let rejected = ConfigChanges::Replace(duplicates)
            .resolve(&map(&[]), &TopicDefaults::default())
            .expect_err("twice");
        assert!(rejected.to_string().len() < 200);
    }
}
