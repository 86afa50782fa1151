//! IncrementalAlterConfigs: changes individual configs of topics and brokers and keeps the others (KIP-339).

use super::{error_code::ErrorCode, table::message};

message! {
    /// Changes of configs.
    pub struct IncrementalAlterConfigsRequest {
        /// The topics and brokers.
        resources: Vec<AlterConfigsResource>,
        /// Whether to validate the request without applying it.
        validate_only: bool,
    }

    /// One topic or broker.
    pub struct AlterConfigsResource {
        /// The resource type: 2 for a topic, 4 for a broker.
        resource_type: i8,
        /// The topic's name, or the broker id in decimal.
        resource_name: String,
        /// The configs.
        configs: Vec<AlterableConfig>,
    }

    /// One config.
    pub struct AlterableConfig {
        /// The config name.
        name: String,
        /// 0 sets the value, 1 reverts to the default, 2 appends to a list, 3 removes from a list.
        config_operation: i8,
        /// The config value.
        value: Option<String>,
    }

    /// The result for each item in the request.
    pub struct IncrementalAlterConfigsResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// One result per resource.
        responses: Vec<AlterConfigsResourceResponse>,
    }

    /// The result for one topic or broker.
    pub struct AlterConfigsResourceResponse {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The resource type: 2 for a topic, 4 for a broker.
        resource_type: i8,
        /// The topic's name, or the broker id in decimal.
        resource_name: String,
    }
}
