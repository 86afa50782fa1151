//! `UpdateFeatures`: confirms the versions that features already have, and rejects any change.

use super::{Call, api_versions::FEATURES};
use crate::error_code::{ApiError, api_error};
use cairn_access::Operation;
use cairn_proto::kafka::{
    ErrorCode,
    update_features::{FeatureResult, FeatureUpdate, UpdateFeaturesRequest, UpdateFeaturesResponse},
};
use cairn_service::Access;

pub(super) async fn handle(call: &Call, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let updates = request.feature_updates;
    let authorized = call.authorize(Access::cluster(Operation::Alter)).map_err(api_error);
    match authorized.and_then(|()| updates.iter().try_for_each(check)) {
        Ok(()) => {
            let results = updates
                .into_iter()
                .map(|update| FeatureResult { feature: update.feature, ..Default::default() });
            UpdateFeaturesResponse { results: results.collect(), ..Default::default() }
        }
        Err((error_code, message)) => {
            UpdateFeaturesResponse { error_code, error_message: Some(message), ..Default::default() }
        }
    }
}

fn check(update: &FeatureUpdate) -> Result<(), ApiError> {
    let name = update.feature.chars().take(64).collect::<String>();
    let wanted = update.max_version_level;
    let known = FEATURES.into_iter().find(|(known, _)| *known == name).map(|(_, version)| version);
    let message = match known {
        _ if !(1..=3).contains(&update.upgrade_type) => {
            format!("unknown upgrade type {}", update.upgrade_type)
        }
        Some(current) if wanted == current => return Ok(()),
        None => format!("Cairn has no feature {name:?}"),
        Some(current) if wanted < current => {
            format!("{name} is at version {current}, and Cairn cannot downgrade a feature")
        }
        Some(current) => format!("Cairn supports {name} up to version {current}"),
    };
    Err((ErrorCode::INVALID_UPDATE_VERSION, message))
}
