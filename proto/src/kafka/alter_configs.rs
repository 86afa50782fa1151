//! AlterConfigs: replaces all configs of topics and brokers. Configs that are not listed revert to their defaults.

use super::{error_code::ErrorCode, table::message};

message! {
    /// New configs.
    pub struct AlterConfigsRequest {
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
        /// The config value.
        value: Option<String>,
    }

    /// The result for each item in the request.
    pub struct AlterConfigsResponse {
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
