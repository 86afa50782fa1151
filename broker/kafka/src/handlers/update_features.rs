//! `UpdateFeatures`: confirms the versions that features already have, and rejects any change. They follow the cluster's
//! feature level, which rises by itself and never falls.

use super::{Call, api_versions::FEATURES};
use crate::error_code::{ApiError, api_error};
use cairn_access::Operation;
use cairn_base::levels::FeatureLevel;
use cairn_proto::kafka::{
    ErrorCode,
    update_features::{FeatureResult, FeatureUpdate, UpdateFeaturesRequest, UpdateFeaturesResponse},
};
use cairn_service::Access;

pub(super) async fn handle(call: &Call, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let level = call.shared.broker.feature_level();
    let updates = request.feature_updates;
    let authorized = call.authorize(Access::cluster(Operation::Alter)).map_err(api_error);
    match authorized.and_then(|()| updates.iter().try_for_each(|update| check(update, level))) {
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

fn check(update: &FeatureUpdate, level: FeatureLevel) -> Result<(), ApiError> {
    let name = update.feature.chars().take(64).collect::<String>();
    let wanted = update.max_version_level;
    let known = FEATURES.into_iter().find(|(known, ..)| *known == name);
    let current = known.filter(|(.., feature)| level.allows(*feature)).map_or(0, |(_, version, _)| version);
    let message = match known {
        _ if !(1..=3).contains(&update.upgrade_type) => {
            format!("unknown upgrade type {}", update.upgrade_type)
        }
        Some(_) if wanted == current => return Ok(()),
        None => format!("Cairn has no feature {name:?}"),
        Some(_) if wanted < current => {
            format!("{name} is at version {current}, and Cairn cannot downgrade a feature")
        }
        Some((_, version, _)) if wanted > version => format!("Cairn supports {name} up to version {version}"),
        Some((_, version, feature)) => format!(
            "{name} rises to version {version} at feature level {}: upgrade all brokers, and start them without feature-level-max",
            feature.level()
        ),
    };
    Err((ErrorCode::INVALID_UPDATE_VERSION, message))
}
