//! The configuration as reported to clients: every key with its effective value.

use crate::config::{Config, KEYS, Key, Kind, Machine};
use cairn_service::{BrokerSetting, ConfigType};
use std::sync::LazyLock;

/// Returns all keys, in the order of the key table.
pub(super) fn from_config(config: &Config) -> Vec<BrokerSetting> {
    // Reuse the serialization of the configuration file, so that values are formatted the same way.
    let values = serde_json::to_value(config).unwrap_or_default();
    static DEFAULTS: LazyLock<Vec<String>> =
        LazyLock::new(|| KEYS.iter().map(|key| Machine::detect().default_of(key)).collect());
    let setting = |(key, default): (&'static Key, &'static String)| {
        let value = values.get(key.name)?;
        Some(BrokerSetting {
            name: key.name,
            value: value.as_str().map_or_else(|| value.to_string(), str::to_owned),
            default,
            config_type: config_type(key.kind),
            documentation: key.help,
        })
    };
    KEYS.iter().zip(&*DEFAULTS).filter_map(setting).collect()
}

fn config_type(kind: Kind) -> ConfigType {
    match kind {
        Kind::Switch => ConfigType::Boolean,
        Kind::Number(_, max) if i32::try_from(max).is_ok() => ConfigType::Int,
        Kind::Number(..) => ConfigType::Long,
        _ => ConfigType::Text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_service::KAFKA_NAMES;

    #[test]
    fn every_key_is_reported_and_defaults_are_marked() {
        let settings = from_config(&Config { default_partitions: 6, ..Config::default() });
        assert_eq!(settings.len(), KEYS.len());
        let changed: Vec<_> = settings.iter().filter(|setting| setting.value != setting.default).collect();
        let names: Vec<_> = changed.iter().map(|setting| (setting.name, setting.value.as_str())).collect();
        assert_eq!(names, [("default-partitions", "6")]);
        let by_name = |name| settings.iter().find(|setting| setting.name == name).expect("a key");
        assert_eq!(by_name("auto-create-topics").config_type, ConfigType::Boolean);
        assert_eq!(by_name("producer-expiry-ms").config_type, ConfigType::Long);
        assert_eq!((by_name("listen-kafka").value.as_str()), "127.0.0.1:9092");
    }

    #[test]
    fn kafka_names_map_to_existing_keys() {
        for (name, key) in KAFKA_NAMES {
            assert!(KEYS.iter().any(|known| known.name == *key), "{name} is {key}, which is no key");
        }
    }
}
