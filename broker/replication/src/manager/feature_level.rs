//! Records the cluster's feature level in this broker's data directory.

use super::Replicas;
use crate::setup::is_planted;
use cairn_disk::{DiskResult, LevelFile};
use cairn_metadata::ClusterState;

/// Records the image's level durably in `cairn.meta`, and only then lets the store write that level's formats. An older build
/// therefore rejects the directory before it can meet such a file. Uses the reserve on a full disk. Blocking.
///
/// # Errors
/// The file could not be replaced. The store keeps writing the formats of its previous level.
pub fn record_level(file: &LevelFile, replicas: &Replicas, image: &ClusterState) -> DiskResult<()> {
    let level = image.feature_level;
    if level <= replicas.level() {
        return Ok(());
    }
    // No image is applied meanwhile, so a hang here must fence the broker too.
    let _running = replicas.inner.shared.reconciling.activity.begin();
    if is_planted!(image, cairn_metadata::MetadataPlant::DirectoryMarkedLate) {
        replicas.raise_level(level);
    }
    replicas.with_reserve(|| file.write(level))?;
    replicas.raise_level(level);
    Ok(())
}

#[cfg(test)]
mod tests;
