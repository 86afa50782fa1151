//! Leader hints, which point a client to a new leader without another Metadata request (KIP-951).

use super::table::message;

message! {
    /// A partition's leader. Both fields are -1 if the response has no leader hint.
    pub struct LeaderIdAndEpoch {
        /// The leader's broker id, or -1 if there is none.
        leader_id: i32 = -1,
        /// The leader epoch, or -1 if unknown.
        leader_epoch: i32 = -1,
    }

    /// The address of a broker that a leader hint refers to.
    pub struct NodeEndpoint {
        /// The broker's id.
        node_id: i32,
        /// The broker's host name or IP address.
        host: String,
        /// The broker's port.
        port: i32,
        /// The broker's rack, if any.
        rack: Option<String>,
    }
}
