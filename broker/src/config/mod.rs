//! The broker's configuration. Flags override the environment, which overrides the file, which overrides the defaults.
//! A resolved [`Config`] is complete, every value is within its range, and the source of each value is recorded.

mod addresses;
mod error;
mod host_name;
mod kafka_properties;
mod keys;
mod listeners;
mod machine;
mod sources;
mod topic_defaults;
mod values;

pub use error::{ConfigError, Origin};
pub use keys::{KEYS, Key, Kind};
pub(crate) use {
    keys::sections,
    listeners::{ClientListener, KEY as LISTENERS_KEY},
    machine::Machine,
    sources::environment_warnings,
    values::Unit,
};

use figment::{Figment, providers::Serialized, value::Dict};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt::Write as _, path::PathBuf};

/// Where a listener listens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Listen {
    /// The listener is disabled.
    Off,
    /// `HOST:PORT`.
    At(String),
}

impl From<String> for Listen {
    fn from(text: String) -> Self {
        if text == "off" { Self::Off } else { Self::At(text) }
    }
}

impl From<Listen> for String {
    fn from(listen: Listen) -> Self {
        match listen {
            Listen::Off => "off".into(),
            Listen::At(address) => address,
        }
    }
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Which replicas bypass the page cache while they have a high write rate and no readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CacheBypass {
    /// Follower replicas.
    Followers,
    /// Leader replicas too. A consumer that starts later reads from disk.
    Unread,
    /// No replica.
    Off,
}

/// All configuration values. [`KEYS`] gives the purpose, default and range of each, under the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the key table documents each field")]
pub struct Config {
    pub data_dir: PathBuf,
    pub extra_data_dirs: String,
    pub broker_id: u32,
    pub listen_grpc: Listen,
    pub listen_kafka: Listen,
    pub listen_internal: Listen,
    pub listen_http: Listen,
    pub advertise_grpc: String,
    pub advertise_kafka: String,
    pub advertise_internal: String,
    pub listeners: String,
    pub api: String,
    pub http_hosts: String,
    pub http_origins: String,
    pub insecure: bool,
    pub security_dir: PathBuf,
    pub tls_cert: PathBuf,
    pub tls_key: PathBuf,
    pub tls_client_ca: PathBuf,
    pub internal_tls: String,
    pub internal_tls_cert: PathBuf,
    pub internal_tls_key: PathBuf,
    pub internal_tls_ca: PathBuf,
    pub super_users: String,
    pub audit_log: PathBuf,
    pub oauth_issuer: String,
    pub oauth_audience: String,
    pub oauth_jwks: String,
    pub auth_session_ms_max: u64,
    pub stop_with_stdin: bool,
    pub quorum: String,
    pub rack: String,
    pub feature_level_max: u32,
    pub log_format: LogFormat,
    pub log_level: String,
    pub default_partitions: u32,
    pub default_replication_factor: u32,
    pub topic_defaults: String,
    pub partitions_per_topic_max: u32,
    pub partitions_max: u32,
    pub auto_create_topics: bool,
    pub offsets_topic_partitions: u32,
    pub offsets_retention_ms: u64,
    pub group_initial_rebalance_delay_ms: u64,
    pub group_session_timeout_min_ms: u64,
    pub group_session_timeout_max_ms: u64,
    pub group_members_max: usize,
    pub connections_max: usize,
    pub kafka_idle_timeout_ms: u64,
    pub streams_per_connection_max: u32,
    pub stream_window_bytes: u32,
    pub connection_window_bytes: u32,
    pub request_bytes_max: usize,
    pub kafka_request_bytes_max: usize,
    pub decompressed_bytes_max: usize,
    pub request_memory_bytes_max: usize,
    pub produce_stream_bytes_max: usize,
    pub produce_stream_requests_max: usize,
    pub subscriptions_per_stream_max: usize,
    pub fetch_response_bytes: usize,
    pub fetch_response_bytes_max: usize,
    pub offset_queries_max: usize,
    pub watch_topics_max: usize,
    pub cold_reads_max: usize,
    pub request_timeout_ms: u64,
    pub keepalive_interval_ms: u64,
    pub keepalive_timeout_ms: u64,
    pub handshake_timeout_ms: u64,
    pub shutdown_timeout_ms: u64,
    pub safe_stop_timeout_ms: u64,
    pub election_timeout_ms: u64,
    pub session_timeout_ms: u64,
    pub reconnect_grace_ms: u64,
    pub slow_broker_timeout_ms: u64,
    pub rebuild_after_ms: u64,
    pub replica_lag_time_ms: u64,
    pub replica_window_bytes: u64,
    pub catch_up_bytes_per_second: u64,
    pub async_threads: usize,
    pub blocking_threads_max: usize,
    pub append_lanes: usize,
    pub segment_open_max: usize,
    pub journal_ring_bytes_max: u64,
    pub journal_file_bytes_max: u64,
    pub journal_group_bytes_max: usize,
    pub journal_in_place_bytes_min: usize,
    pub journal_queue_bytes_max: usize,
    pub cache_bypass: CacheBypass,
    pub checkpoint_after_bytes: u64,
    pub index_interval_bytes: u64,
    pub reserve_bytes: u64,
    pub compaction_memory_bytes: usize,
    pub compaction_bytes_per_second: u64,
    pub compaction_interval_ms: u64,
    pub scrub_bytes_per_second: u64,
    pub scrub_interval_ms: u64,
    pub producer_expiry_ms: i64,
}

/// The inputs of a configuration.
#[derive(Debug, Default)]
pub struct Sources {
    /// Path and text of the file, if there is one.
    pub file: Option<(String, String)>,
    /// The environment. Only variables that start with `CAIRN_` are used.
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

impl Resolved {
    /// Merges the sources.
    ///
    /// # Errors
    /// Returns the first error in any source, or a conflict between values.
    pub fn from_sources(sources: Sources) -> Result<Self, ConfigError> {
        Self::on_machine(&sources, Machine::detect())
    }

    fn on_machine(sources: &Sources, machine: &Machine) -> Result<Self, ConfigError> {
        let mut layers = vec![defaults(machine)];
        if let Some((path, text)) = &sources.file {
            let with_advice =
                |error| kafka_properties::advice(path, text).map_or(error, ConfigError::Conflict);
            layers.push(sources::from_file(path, text).map_err(with_advice)?);
        }
        layers.push(sources::from_environment(&sources.environment)?);
        layers.push(from_flags(&sources.flags)?);
        let mut figment = Figment::new();
        let mut origins = BTreeMap::new();
        for layer in layers {
            let mut values = Dict::new();
            for setting in layer {
                values.insert(setting.key.name.to_owned(), setting.value);
                origins.insert(setting.key.name, setting.origin);
            }
            figment = figment.merge(Serialized::defaults(values));
        }
        let mut config: Config =
            figment.extract().map_err(|error| ConfigError::Conflict(format!("configuration: {error}")))?;
        addresses::complete_advertised(&mut config.advertise_grpc, &config.listen_grpc);
        addresses::complete_advertised(&mut config.advertise_kafka, &config.listen_kafka);
        addresses::complete_advertised(&mut config.advertise_internal, &config.listen_internal);
        if origins.get("cold-reads-max") == Some(&Origin::Default) {
            config.cold_reads_max =
                machine::cold_reads_within(config.cold_reads_max, config.blocking_threads_max);
        }
        config.check()?;
        Ok(Self { config, origins })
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
        self.segment_open_max + OTHER_FILES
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
    pub(crate) fn paths_mut(&mut self) -> [&mut PathBuf; 9] {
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
        ]
    }

    fn check(&self) -> Result<(), ConfigError> {
        let mut directories = std::collections::BTreeSet::from([self.data_dir.clone()]);
        for path in self.extra_directories() {
            if let Some(other) =
                directories.iter().find(|other| path.starts_with(other) || other.starts_with(&path))
            {
                let (path, other) = (path.display(), other.display());
                return Err(ConfigError::Conflict(format!(
                    "extra-data-dirs: {path} overlaps the data directory {other}; list each directory once, and none inside another"
                )));
            }
            directories.insert(path);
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
