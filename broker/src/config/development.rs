//! The defaults that the key `dev` changes. Every other source overrides them. None of them weakens durability, or opens a
//! listener that would otherwise be on loopback.

use super::{
    Config, Key,
    error::Origin,
    sources::{self, Setting},
};

/// A default of development mode.
#[derive(Debug)]
pub(crate) struct Relaxation {
    pub(crate) key: &'static str,
    pub(crate) value: &'static str,
    /// What the value does, for the banner.
    pub(crate) effect: &'static str,
}

const RELAXATIONS: &[Relaxation] = &[
    Relaxation {
        key: "group-initial-rebalance-delay-ms",
        value: "0",
        effect: "consumer groups form at once",
    },
    Relaxation { key: "insecure", value: "true", effect: "listeners beyond loopback need no TLS or login" },
    Relaxation {
        key: "api",
        value: "on",
        effect: "every HTTP listener serves the API, the schema registry and the console",
    },
    Relaxation {
        key: "http-hosts",
        value: "*,host.docker.internal",
        effect: "HTTP requests may use a container's name",
    },
    Relaxation { key: "kafka-variables", value: "true", effect: "KAFKA_ variables apply" },
];

/// The defaults of development mode. Each has the `origin` of the key `dev`.
pub(super) fn defaults(origin: &Origin) -> Vec<Setting> {
    let setting = |relaxation: &Relaxation| {
        sources::setting(Key::named(relaxation.key)?, relaxation.value, origin.clone()).ok()
    };
    RELAXATIONS.iter().filter_map(setting).collect()
}

impl Config {
    /// The defaults of development mode that are in effect.
    pub(crate) fn relaxations(&self) -> Vec<&'static Relaxation> {
        if !self.dev {
            return Vec::new();
        }
        let values = serde_json::to_value(self).unwrap_or_default();
        let is_in_effect = |relaxation: &&Relaxation| {
            let value = Key::named(relaxation.key).and_then(|key| key.parse(relaxation.value));
            values.get(relaxation.key) == serde_json::to_value(value).ok().as_ref()
        };
        RELAXATIONS.iter().filter(is_in_effect).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Resolved, Sources};

    fn resolve(file: &str) -> Config {
        let sources = Sources { file: Some(("broker.toml".into(), file.into())), ..Sources::default() };
        Resolved::from_sources(sources).unwrap().config
    }

    #[test]
    fn dev_changes_every_listed_default_and_keeps_listeners_on_loopback() {
        let config = resolve("dev = true");
        assert_eq!(config.relaxations().len(), RELAXATIONS.len());
        assert_eq!(config.group_initial_rebalance_delay_ms, 0);
        assert_eq!(config.client_listeners(), Config::default().client_listeners());
        assert_eq!(resolve("dev = false"), Config::default());
    }

    #[test]
    fn variable_that_resembles_dev_does_not_stop_the_broker() {
        let sources = Sources { environment: vec![("CAIRN_DEB".into(), "a".into())], ..Sources::default() };
        assert_eq!(Resolved::from_sources(sources).unwrap().config, Config::default());
    }

    #[test]
    fn own_setting_overrides_dev_and_is_not_reported_as_relaxed() {
        let config = resolve("dev = true\ninsecure = false");
        assert!(!config.insecure);
        assert!(config.relaxations().iter().all(|relaxation| relaxation.key != "insecure"));
        assert!(resolve("insecure = true").relaxations().is_empty());
    }
}
