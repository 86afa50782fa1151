//! DescribeConfigs: returns the configs of topics and brokers, each with its source.

use super::{error_code::ErrorCode, table::message};

message! {
    /// The resources whose configs to describe.
    pub struct DescribeConfigsRequest {
        /// The topics and brokers.
        resources: Vec<DescribeConfigsResource>,
        /// Whether to return each config's synonyms.
        include_synonyms: bool [1+],
        /// Whether to return each config's documentation.
        include_documentation: bool [3+],
    }

    /// One topic or broker.
    pub struct DescribeConfigsResource {
        /// The resource type: 2 for a topic, 4 for a broker.
        resource_type: i8,
        /// The topic's name, or the broker id in decimal.
        resource_name: String,
        /// The config names to return, or null for all.
        configuration_keys: Option<Vec<String>>,
    }

    /// The configs.
    pub struct DescribeConfigsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// One result per item.
        results: Vec<DescribeConfigsResult>,
    }

    /// Configs of one topic or broker.
    pub struct DescribeConfigsResult {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The resource type: 2 for a topic, 4 for a broker.
        resource_type: i8,
        /// The topic's name, or the broker id in decimal.
        resource_name: String,
        /// The configs.
        configs: Vec<DescribeConfigsResourceResult>,
    }

    /// One config.
    pub struct DescribeConfigsResourceResult {
        /// The config name.
        name: String,
        /// The config value.
        value: Option<String>,
        /// Whether the config is read-only.
        read_only: bool,
        /// Whether the resource has no value of its own.
        is_default: bool [0-0],
        /// The code of the value's source.
        config_source: i8 [1+] = -1,
        /// Whether the value is sensitive, in which case it is returned as null.
        is_sensitive: bool,
        /// The sources that could supply the value, in order of precedence.
        synonyms: Vec<DescribeConfigsSynonym> [1+],
        /// The code of the value's type, or 0 if unknown.
        config_type: i8 [3+],
        /// What the config does.
        documentation: Option<String> [3+],
    }

    /// One source that could supply a config's value.
    pub struct DescribeConfigsSynonym {
        /// The config's name in this source.
        name: String,
        /// The config value.
        value: Option<String>,
        /// The code of the value's source.
        source: i8,
    }
}
