//! Opens the event timeline at startup.

use super::StartError;
use cairn_disk::{DataDirectory, SharedDisk};
use cairn_telemetry::timeline::{Timeline, Writer};
use std::sync::Arc;

/// Loads the stored events. Returns the task that stores new ones.
pub(super) async fn open(disk: &SharedDisk, directory: &DataDirectory) -> Result<Writer, StartError> {
    let disk = Arc::clone(disk);
    let path = directory.path().to_owned();
    let opened = tokio::task::spawn_blocking(move || Timeline::open(disk, path)).await;
    opened.map_err(|error| StartError::Process(error.to_string()))
}
