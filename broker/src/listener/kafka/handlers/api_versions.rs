//! `ApiVersions`: lists the supported APIs and their versions.

use super::{Call, SERVED, SERVED_EXTENDED};
use crate::service::AdmissionError;
use cairn_base::levels::Feature;
use cairn_proto::kafka::{
    ErrorCode, ExtendedApi,
    api_versions::{ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey},
};

/// The first version in which clients send their software name and version.
const SOFTWARE_NAME_SINCE: i16 = 3;
/// Features are tagged fields, which librdkafka before 2.2 misparses. It sends version 3.
const FEATURES_SINCE: i16 = 4;
/// Kafka's features by which clients choose a protocol, each with its version and the feature that enables it.
const FEATURES: [(&str, i16, Feature); 2] =
    [("group.version", 1, Feature::ConsumerGroups), ("transaction.version", 2, Feature::Transactions)];

#[expect(clippy::unused_async, reason = "handlers are called alike")]
pub(super) async fn handle(
    call: &Call,
    request: ApiVersionsRequest,
) -> Result<ApiVersionsResponse, AdmissionError> {
    let names = [&request.client_software_name, &request.client_software_version];
    if call.version >= SOFTWARE_NAME_SINCE && !names.into_iter().all(|name| is_software_name(name)) {
        return Ok(ApiVersionsResponse { error_code: ErrorCode::INVALID_REQUEST, ..Default::default() });
    }
    let level = call.shared.broker.feature_level();
    let is_usable = |api: &ExtendedApi| needed_feature(*api).is_none_or(|feature| level.allows(feature));
    let mut response = ApiVersionsResponse::advertise(SERVED.iter().copied())
        .and_extended(SERVED_EXTENDED.iter().copied().filter(is_usable));
    if call.version >= FEATURES_SINCE {
        response.finalized_features_epoch = level.get().into();
        for (name, version, feature) in FEATURES {
            response.supported_features.push(SupportedFeatureKey {
                name: name.into(),
                min_version: 0,
                max_version: version,
            });
            let finalized = FinalizedFeatureKey {
                name: name.into(),
                max_version_level: version,
                min_version_level: version,
            };
            response.finalized_features.extend(level.allows(feature).then_some(finalized));
        }
    }
    Ok(response)
}

/// Returns the feature without which an API is not advertised, so that clients fail at once or choose another protocol.
fn needed_feature(api: ExtendedApi) -> Option<Feature> {
    use ExtendedApi as Api;
    match api {
        Api::AddPartitionsToTxn | Api::AddOffsetsToTxn | Api::EndTxn | Api::TxnOffsetCommit => {
            Some(Feature::Transactions)
        }
        Api::DescribeTransactions | Api::ListTransactions => Some(Feature::Transactions),
        Api::ConsumerGroupHeartbeat | Api::ConsumerGroupDescribe => Some(Feature::ConsumerGroups),
        _ => None,
    }
}

/// Letters and digits, and `-` and `.` between them (KIP-511).
fn is_software_name(name: &str) -> bool {
    let inside = |letter: char| letter.is_ascii_alphanumeric() || letter == '-' || letter == '.';
    let edge = |letter: Option<char>| letter.is_some_and(|letter| letter.is_ascii_alphanumeric());
    edge(name.chars().next()) && edge(name.chars().next_back()) && name.chars().all(inside)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_are_validated() {
        for name in ["apache-kafka-java", "3.9.0", "a"] {
            assert!(is_software_name(name), "{name}");
        }
        for name in ["", "-a", "a.", "a b", "ä"] {
            assert!(!is_software_name(name), "{name}");
        }
    }
}
