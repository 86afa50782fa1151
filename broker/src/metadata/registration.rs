//! What a broker says of itself when its process life begins: enough to judge how the life before ended.

use super::Endpoints;
use crate::{
    ids::{BrokerEpoch, BrokerId, DirectoryId, IncarnationId, LogId},
    levels::FeatureLevel,
};
use serde::{Deserialize, Serialize};

/// What a broker says of itself at every start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Registration {
    /// Who it is.
    pub broker: BrokerId,
    /// Which process life: a new random one at every start, the same one for a retry.
    pub incarnation: IncarnationId,
    /// The epoch of the life before, as far as this one knows; 0 for none. Where another one is registered, this process learns of
    /// it and asks again; one that has ended meanwhile does not. `None`: not compared (the first version).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<BrokerEpoch>,
    /// Where it is reached.
    pub endpoints: Endpoints,
    /// Where it stands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// Its data directories.
    pub directories: Vec<DirectoryId>,
    /// Of the clean-shutdown file, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clean_epoch: Option<BrokerEpoch>,
    /// The broker epoch on its disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_epoch: Option<BrokerEpoch>,
    /// The kernel's boot, where known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// Logs of which recovery cannot exclude that it lost what was synced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suspect_logs: Vec<LogId>,
    /// The highest feature level that the broker accepts. Absent at level 1, required from level 2 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level_max: Option<FeatureLevel>,
}
