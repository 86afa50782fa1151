//! The registration that a broker sends at startup. It has enough information to determine how the previous incarnation
//! ended.

use crate::Endpoints;
use cairn_base::{
    ids::{BrokerEpoch, BrokerId, DirectoryId, IncarnationId, LogId},
    levels::FeatureLevel,
};
use serde::{Deserialize, Serialize};

/// The registration that a broker sends at every startup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Registration {
    /// The registering broker.
    pub broker: BrokerId,
    /// Identifies the process: random at every startup, unchanged on a retry.
    pub incarnation: IncarnationId,
    /// The broker epoch of the previous incarnation as known to this one, or 0 if there is none. On a mismatch the
    /// registration is rejected: a live process retries with the current epoch, an exited one cannot. `None` (written
    /// by the first version) skips the check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<BrokerEpoch>,
    /// The broker's advertised addresses.
    pub endpoints: Endpoints,
    /// The broker's rack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// Its data directories.
    pub directories: Vec<DirectoryId>,
    /// The epoch in the clean-shutdown file, if that file existed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clean_epoch: Option<BrokerEpoch>,
    /// The broker epoch on its disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_epoch: Option<BrokerEpoch>,
    /// The cache id, which changes when unsynced writes may be lost. Earlier releases send the kernel's boot id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// Logs that may have lost synced data, according to recovery.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suspect_logs: Vec<LogId>,
    /// The highest feature level that the broker accepts. Absent at level 1, required from level 2 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level_max: Option<FeatureLevel>,
}
