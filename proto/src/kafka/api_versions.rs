//! ApiVersions: lists the APIs and versions that a broker serves. Most clients send it first, and must be able to read
//! the response even if the broker does not support the request's version.

use super::{api::ApiKey, error_code::ErrorCode, table::message};

message! {
    /// A request for the served APIs. From version 5 on it names both the cluster and the broker, or neither (KIP-1242).
    pub struct ApiVersionsRequest {
        /// Name of the client's library.
        client_software_name: String [3+],
        /// Version of the client's library.
        client_software_version: String [3+],
        /// The cluster that the client expects at this address, or null.
        cluster_id: Option<String> [5+],
        /// The broker that the client expects at this address, or -1.
        node_id: i32 [5+] = -1,
    }

    /// The served APIs.
    pub struct ApiVersionsResponse {
        /// The error code, or `NONE` on success.
        error_code: ErrorCode,
        /// The served APIs.
        api_keys: Vec<ApiVersion>,
        /// How long the client should back off, in milliseconds, or 0 if it is not throttled.
        throttle_time_ms: i32 [1+],
        /// Features that the broker supports.
        supported_features: Vec<SupportedFeatureKey> [3+, tag 0],
        /// Increases with each change to the finalized features, or -1 if unknown.
        finalized_features_epoch: i64 [3+, tag 1] = -1,
        /// Features in use.
        finalized_features: Vec<FinalizedFeatureKey> [3+, tag 2],
        /// Obsolete.
        zk_migration_ready: bool [3+, tag 3],
    }

    /// One served API.
    pub struct ApiVersion {
        /// The API key.
        api_key: i16,
        /// The lowest version.
        min_version: i16,
        /// The highest version.
        max_version: i16,
    }

    /// A feature that the broker supports.
    pub struct SupportedFeatureKey {
        /// The feature name.
        name: String,
        /// The lowest version.
        min_version: i16,
        /// The highest version.
        max_version: i16,
    }

    /// A feature the cluster has agreed to use.
    pub struct FinalizedFeatureKey {
        /// The feature name.
        name: String,
        /// The highest level in use.
        max_version_level: i16,
        /// The lowest level in use.
        min_version_level: i16,
    }
}

impl ApiVersionsResponse {
    /// Builds the response to a request of a served version: `apis` with their advertised versions. It has no tagged
    /// fields, because some clients in use still misparse them.
    #[must_use]
    pub fn advertise(apis: impl IntoIterator<Item = ApiKey>) -> Self {
        let mut api_keys: Vec<_> = apis.into_iter().map(ApiVersion::of).collect();
        api_keys.sort_unstable_by_key(|api| api.api_key);
        Self { api_keys, ..Self::default() }
    }

    /// Builds the response to a request of an unknown version, which lists the ApiVersions versions to retry with.
    /// Encode it in version 0, which every client can read.
    #[must_use]
    pub fn unsupported_version() -> Self {
        let error_code = ErrorCode::UNSUPPORTED_VERSION;
        Self { error_code, api_keys: vec![ApiVersion::of(ApiKey::ApiVersions)], ..Self::default() }
    }
}

impl ApiVersion {
    fn of(api: ApiKey) -> Self {
        let (min_version, max_version) = api.advertised().into_inner();
        Self { api_key: api.number(), min_version, max_version }
    }
}
