//! ListConfigResources: lists the resources that have settings. Version 0 lists only client metrics subscriptions.

use super::{error_code::ErrorCode, table::message};

message! {
    /// The kinds of resources to list.
    pub struct ListConfigResourcesRequest {
        /// The resource types; empty for all.
        resource_types: Vec<i8> [1+, else refuse],
    }

    /// The resources.
    pub struct ListConfigResourcesResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The resources.
        config_resources: Vec<ListedResource>,
    }

    /// One resource.
    pub struct ListedResource {
        /// The resource's name.
        resource_name: String,
        /// 2 for a topic, 4 for a broker, 16 for client metrics and 32 for a group.
        resource_type: i8 [1+] = 16,
    }
}
