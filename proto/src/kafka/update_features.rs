//! UpdateFeatures: changes the versions of a cluster's finalized features.

use super::{error_code::ErrorCode, table::message};

message! {
    /// Changes to apply together.
    pub struct UpdateFeaturesRequest {
        /// How long to wait, in milliseconds.
        timeout_ms: i32 = 60_000,
        /// The changes.
        feature_updates: Vec<FeatureUpdate>,
        /// Whether to check the changes without applying them.
        validate_only: bool [1+, else refuse],
    }

    /// A change to one feature.
    pub struct FeatureUpdate {
        /// The feature name.
        feature: String,
        /// The new version; 0 disables the feature.
        max_version_level: i16,
        /// Whether the version may fall.
        allow_downgrade: bool [0-0],
        /// 1 for an upgrade, 2 for a safe downgrade and 3 for an unsafe one.
        upgrade_type: i8 [1+] = 1,
    }

    /// The result of all changes.
    pub struct UpdateFeaturesResponse {
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
        /// The features, if the request succeeded.
        results: Vec<FeatureResult> [0-1],
    }

    /// The result for one feature.
    pub struct FeatureResult {
        /// The feature name.
        feature: String,
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// A human-readable error message, if any.
        error_message: Option<String>,
    }
}
