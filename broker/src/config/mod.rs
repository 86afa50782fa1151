//! The broker's configuration. Flags override the environment, which overrides the file, which overrides
//! Kafka's variables and the defaults. A resolved [`Config`] is complete, every value is within its range, and the source of
//! each value is recorded.

mod addresses;
mod development;
mod error;
mod host_name;
mod kafka_properties;
mod kafka_variables;
mod keys;
mod listeners;
pub(crate) mod machine;
mod restore;
mod sources;
mod topic_defaults;
mod types;
mod values;

pub use error::{ConfigError, Origin};
pub use keys::{Config, KEYS, Key, Kind};
pub use types::{CacheBypass, Listen, LogFormat};
pub use values::Value;
pub(crate) use {
    development::Relaxation,
    keys::{REMOTE_STORE_KEY, sections},
    listeners::{ClientListener, KEY as LISTENERS_KEY},
    machine::Machine,
    values::Unit,
};

use cairn_objects::Location;
use std::{collections::BTreeMap, fmt::Write as _, path::PathBuf};

/// The inputs of a configuration.
#[derive(Debug, Default)]
pub struct Sources {
    /// Path and text of the file, if there is one.
    pub file: Option<(String, String)>,
    /// The environment. Only variables that start with `CAIRN_` or `KAFKA_` are used.
    pub environment: Vec<(String, String)>,
    /// Name of the key and value, for each flag that was given.
    pub flags: Vec<(String, String)>,
}

/// A configuration, and where each value came from.
#[derive(Debug)]
pub struct Resolved {
    /// The merged values.
    pub config: Config,
    /// The source of each value, by key.
    pub origins: BTreeMap<&'static str, Origin>,
}

/// What the broker logs about its environment variables at startup.
#[derive(Debug)]
pub(crate) struct Notices {
    /// Name the variables that the broker ignores or adjusts.
    pub(crate) warnings: Vec<String>,
    /// Names Kafka's variables that apply.
    pub(crate) applied: Option<String>,
}

impl Resolved {
    /// Merges the sources.
    ///
    /// # Errors
    /// Returns the first error in any source, or a conflict between values.
    pub fn from_sources(sources: Sources) -> Result<Self, ConfigError> {
        Self::with_notices(&sources).map(|(resolved, _)| resolved)
    }

    /// Merges the sources, and also returns the notices about environment variables.
    pub(crate) fn with_notices(sources: &Sources) -> Result<(Self, Notices), ConfigError> {
        Self::on_host(sources, Machine::detect(), &host_name::get())
    }

    fn on_host(
        sources: &Sources,
        machine: &Machine,
        host_name: &str,
    ) -> Result<(Self, Notices), ConfigError> {
        let own = own_settings(sources)?;
        let is_on = |setting: &&sources::Setting| setting.value == Value::Switch(true);
        let mut settings = defaults(machine);
        if let Some(dev) = sources::effective(&own, keys::DEV_KEY).filter(is_on) {
            settings.extend(development::defaults(&dev.origin));
        }
        settings.extend(own.iter().cloned());
        let kafka = match sources::effective(&settings, kafka_variables::KEY).filter(is_on) {
            Some(_) => kafka_variables::translate(&sources.environment, &own, host_name)?,
            None => kafka_variables::ignore(&sources.environment),
        };
        let mut values = BTreeMap::new();
        let mut origins = BTreeMap::new();
        for setting in settings.into_iter().chain(kafka.settings.iter().cloned()) {
            values.insert(setting.key.name, setting.value);
            origins.insert(setting.key.name, setting.origin);
        }
        let mut config: Config = serde_json::to_value(values)
            .and_then(serde_json::from_value)
            .map_err(|error| ConfigError::Conflict(format!("configuration: {error}")))?;
        addresses::complete_advertised(&mut config.advertise_grpc, &config.listen_grpc);
        addresses::complete_advertised(&mut config.advertise_kafka, &config.listen_kafka);
        addresses::complete_advertised(&mut config.advertise_internal, &config.listen_internal);
        if origins.get("cold-reads-max") == Some(&Origin::Default) {
            config.cold_reads_max =
                machine::cold_reads_within(config.cold_reads_max, config.blocking_threads_max);
        }
        if origins.get("compaction-memory-bytes") == Some(&Origin::Default) {
            let directories = 1 + config.extra_directories().len();
            config.compaction_memory_bytes =
                machine::compaction_memory_per_directory(config.compaction_memory_bytes, directories);
        }
        config.check()?;
        kafka.check_ports(&config)?;
        let mut warnings = sources::environment_warnings(&sources.environment);
        warnings.extend(kafka.warnings);
        Ok((Self { config, origins }, Notices { warnings, applied: kafka.applied }))
    }

    /// Renders a TOML file that reproduces this configuration.
    pub fn to_toml(&self) -> String {
        let values = serde_json::to_value(&self.config).unwrap_or_default();
        let mut text = String::from("# Every key of cairn-broker with its value. Lines may be left out.\n");
        for key in KEYS {
            let value = values.get(key.name).map(ToString::to_string).unwrap_or_default();
            let origin = self.origins.get(key.name).unwrap_or(&Origin::Default);
            let _ = write!(
                text,
                "\n# {}.\n# {} or --{}; {}; from {origin}.\n{} = {value}\n",
                key.help,
                key.variable(),
                key.name,
                key.allowed(),
                key.name,
            );
        }
        text
    }
}

impl Default for Config {
    /// The configuration with every key at its default.
    #[expect(clippy::expect_used, reason = "the table of defaults is tested")]
    fn default() -> Self {
        Resolved::from_sources(Sources::default()).expect("the defaults are valid").config
    }
}

/// Journal, checkpoint, locks, event queues, the sockets that listen, and a thousand connections of other brokers.
const OTHER_FILES: usize = 1_200;

impl Config {
    /// Maximum number of open files other than client connections.
    pub fn other_files_max(&self) -> usize {
        self.segment_open_max + OTHER_FILES + self.remote_store_files()
    }

    /// The files and sockets that the remote store may keep open.
    pub(crate) fn remote_store_files(&self) -> usize {
        if self.remote_store.is_empty() { 0 } else { cairn_objects::OPEN_FILES_MAX }
    }

    /// The remote store, if one is configured.
    pub(crate) fn remote_location(&self) -> Result<Option<Location>, String> {
        (!self.remote_store.is_empty()).then(|| self.remote_store.parse()).transpose()
    }

    /// The data directories after the first.
    pub fn extra_directories(&self) -> Vec<PathBuf> {
        self.extra_data_dirs
            .split(',')
            .map(str::trim)
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
            .collect()
    }

    /// The initial voters as (broker id, internal address). Empty for a single broker.
    pub fn voters(&self) -> Vec<(u32, String)> {
        addresses::voters(&self.quorum).unwrap_or_default()
    }

    /// The cluster-wide defaults of topic settings, by their topic-level names.
    pub(crate) fn parsed_topic_defaults(&self) -> Result<BTreeMap<String, String>, String> {
        topic_defaults::parse(&self.topic_defaults)
            .map_err(|error| format!("{}: {error}", topic_defaults::KEY))
    }

    /// The values of all keys that name a file or a directory.
    pub(crate) fn paths_mut(&mut self) -> [&mut PathBuf; 12] {
        [
            &mut self.data_dir,
            &mut self.security_dir,
            &mut self.tls_cert,
            &mut self.tls_key,
            &mut self.tls_client_ca,
            &mut self.internal_tls_cert,
            &mut self.internal_tls_key,
            &mut self.internal_tls_ca,
            &mut self.audit_log,
            &mut self.oauth_client_secret_file,
            &mut self.remote_store_credentials,
            &mut self.remote_store_ca,
        ]
    }

    fn check(&self) -> Result<(), ConfigError> {
        let mut directories = std::collections::BTreeSet::from([self.data_dir.clone()]);
        for path in self.extra_directories() {
            if let Some(other) =
                directories.iter().find(|other| path.starts_with(other) || other.starts_with(&path))
            {
                let path = path.display();
                let other = other.display();
                return Err(ConfigError::Conflict(format!(
                    "extra-data-dirs: {path} overlaps the data directory {other}; list each directory once, and none inside another"
                )));
            }
            directories.insert(path);
        }
        if let Ok(Some(location)) = self.remote_location()
            && let Some(folder) = location.folder()
            && let Some(directory) =
                directories.iter().flat_map(std::path::absolute).find(|path| folder.starts_with(path))
        {
            return Err(ConfigError::Conflict(format!(
                "remote-store is inside the data directory {}, and would be lost with it; choose another folder",
                directory.display()
            )));
        }
        self.check_restore().map_err(ConfigError::Conflict)?;
        let lowest = cairn_base::levels::FeatureLevel::LOWEST_SERVING;
        if (1..lowest.get()).contains(&self.feature_level_max) {
            return Err(ConfigError::Conflict(format!(
                "feature-level-max is {}, but this version serves only at level {lowest} or higher; set it to {lowest} or remove it",
                self.feature_level_max
            )));
        }
        if self.fetch_response_bytes > self.fetch_response_bytes_max {
            return Err(ConfigError::Conflict(format!(
                "fetch-response-bytes must not exceed fetch-response-bytes-max: {} > {}; raise fetch-response-bytes-max or lower fetch-response-bytes",
                self.fetch_response_bytes, self.fetch_response_bytes_max
            )));
        }
        if self.cold_reads_max >= self.blocking_threads_max {
            return Err(ConfigError::Conflict(format!(
                "cold-reads-max must be less than blocking-threads-max: {} >= {}; raise blocking-threads-max or lower cold-reads-max",
                self.cold_reads_max, self.blocking_threads_max
            )));
        }
        if self.journal_file_bytes_max * 4 > self.journal_ring_bytes_max {
            let message = format!(
                "journal-ring-bytes-max must hold at least four files of journal-file-bytes-max: {} < 4 * {}",
                self.journal_ring_bytes_max, self.journal_file_bytes_max
            );
            return Err(ConfigError::Conflict(message));
        }
        Ok(())
    }
}

fn defaults(machine: &Machine) -> Vec<sources::Setting> {
    KEYS.iter()
        .filter_map(|key| sources::setting(key, &machine.default_of(key), Origin::Default).ok())
        .collect()
}

/// The settings of the file, the `CAIRN_` variables and the flags, in rising precedence.
fn own_settings(sources: &Sources) -> Result<Vec<sources::Setting>, ConfigError> {
    let mut settings = Vec::new();
    if let Some((path, text)) = &sources.file {
        let with_advice = |error| kafka_properties::advice(path, text).map_or(error, ConfigError::Conflict);
        settings = sources::from_file(path, text).map_err(with_advice)?;
    }
    settings.extend(sources::from_environment(&sources.environment)?);
    settings.extend(from_flags(&sources.flags)?);
    Ok(settings)
}

fn from_flags(flags: &[(String, String)]) -> Result<Vec<sources::Setting>, ConfigError> {
    let mut settings = Vec::new();
    for (name, text) in flags {
        let origin = Origin::Flag(name.clone());
        let Some(key) = Key::named(name) else {
            let nearest = error::nearest(name).map(|key| key.name.to_owned());
            return Err(ConfigError::UnknownKey { origin, name: name.clone(), nearest });
        };
        settings.push(sources::setting(key, text, origin)?);
    }
    Ok(settings)
}

#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod tests;
