//! `ApiVersions`: lists the supported APIs and their versions, and checks that the client reached the broker that it expects.

use super::Call;
use cairn_proto::kafka::{
    ApiKey, ErrorCode,
    api_versions::{ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey},
};

/// The first version in which clients send their software name and version.
const SOFTWARE_NAME_SINCE: i16 = 3;
/// Features are tagged fields, which librdkafka before 2.2 misparses. It sends version 3.
const FEATURES_SINCE: i16 = 4;
/// Kafka's features by which clients choose a protocol, each with its version.
pub(super) const FEATURES: [(&str, i16); 3] =
    [("group.version", 1), ("share.version", 2), ("transaction.version", 2)];

/// From version 5, a client that reached the wrong broker is sent back to its bootstrap addresses (KIP-1242).
pub(super) async fn handle(call: &Call, request: ApiVersionsRequest) -> ApiVersionsResponse {
    let broker = &call.shared.broker;
    let is_this_broker = |cluster: &str, node: i32| {
        u32::try_from(node) == Ok(broker.id().get())
            && broker.cluster_id().is_none_or(|own| own.to_string() == cluster)
    };
    let response = respond(call, [&request.client_software_name, &request.client_software_version]);
    match (request.cluster_id.as_deref(), request.node_id) {
        _ if !response.error_code.is_none() => response,
        (None, -1) => response,
        (None, _) | (_, -1) => rejection(ErrorCode::INVALID_REQUEST),
        (Some(cluster), node) if is_this_broker(cluster, node) => response,
        _ => rejection(ErrorCode::REBOOTSTRAP_REQUIRED),
    }
}

fn rejection(error_code: ErrorCode) -> ApiVersionsResponse {
    ApiVersionsResponse { error_code, ..Default::default() }
}

fn respond(call: &Call, software: [&str; 2]) -> ApiVersionsResponse {
    if call.version >= SOFTWARE_NAME_SINCE && !software.into_iter().all(is_software_name) {
        return rejection(ErrorCode::INVALID_REQUEST);
    }
    let mut response = ApiVersionsResponse::advertise(ApiKey::ALL.iter().copied());
    if call.version >= FEATURES_SINCE {
        response.finalized_features_epoch = call.shared.broker.feature_level().get().into();
        for (name, version) in FEATURES {
            response.supported_features.push(SupportedFeatureKey {
                name: name.into(),
                min_version: 0,
                max_version: version,
            });
            response.finalized_features.push(FinalizedFeatureKey {
                name: name.into(),
                max_version_level: version,
                min_version_level: version,
            });
        }
    }
    response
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
