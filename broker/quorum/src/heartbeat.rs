//! Broker heartbeats. Every broker keeps one stream to the controller, which responds to each heartbeat with the
//! metadata index that all brokers have applied. A dropped connection is the fastest sign that a process has exited. A
//! single broker sends no heartbeats.

mod receiver;
mod sender;
mod thread;

pub(crate) use receiver::Receiver;
pub use sender::{Heartbeats, HeartbeatsSetup};

use bytes::Bytes;
use cairn_base::ids::{BrokerId, MetadataIndex};
use cairn_metadata::{Delays, Heartbeat, InboundLinks, plan::LevelHolders};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A heartbeat as it is sent.
#[derive(Debug, Serialize, Deserialize)]
struct HeartbeatRequest {
    #[serde(flatten)]
    heartbeat: Heartbeat,
    /// Builds below level 3 omit the field, and ignore it.
    #[serde(default)]
    links: InboundLinks,
    /// The latest measurement, repeated until there is another. Release 0.3.0 omits the field, and ignores it.
    #[serde(default)]
    delays: Delays,
}

/// The controller's response to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HeartbeatResponse {
    /// All live brokers have applied the metadata up to this index.
    pub(crate) applied_everywhere: MetadataIndex,
    /// The index in each broker's last heartbeat. Builds below level 3 omit the field, and ignore it.
    #[serde(default)]
    pub(crate) applied_by_broker: BTreeMap<BrokerId, MetadataIndex>,
    /// `None` from a controller of an earlier release.
    #[serde(default)]
    pub(crate) level_holders: Option<LevelHolders>,
    /// Always `true`. Without it, a broker of release 0.3.0 would serve a new cluster before its level has risen.
    #[serde(default)]
    pub(crate) expects_higher_level: bool,
}

fn encode<T: Serialize>(message: &T) -> Bytes {
    match serde_json::to_vec(message) {
        Ok(bytes) => bytes.into(),
        Err(error) => panic!("a heartbeat always has a JSON form: {error}"),
    }
}

fn decode_heartbeat(message: &[u8]) -> Result<HeartbeatRequest, String> {
    serde_json::from_slice(message).map_err(|error| format!("not a heartbeat: {error}"))
}

#[cfg(test)]
mod tests;
