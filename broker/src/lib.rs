//! The Cairn broker as a library. `main` parses the command line and calls [`node`]. The other modules form layers, and
//! each imports only the layers to its right:
//!
//! `node → http → listener → peers → socket → service`. Any layer may use `telemetry`. The layers below `http` are crates of
//! their own, which this crate re-exports as modules.

pub mod command_line;
pub mod config;
pub mod http;
pub mod listener;
pub mod node;

// Only the binary uses it, and Cargo warns about an unused dependency when it builds the library alone.
use mimalloc as _;

pub use cairn_base::{clock, ids, levels};
pub use cairn_coordinator as coordinator;
pub use cairn_disk as disk;
pub use cairn_grpc::peers;
pub use cairn_replication as replication;
pub use cairn_service as service;
pub use cairn_service::socket;
pub use cairn_storage as storage;
pub use cairn_telemetry as telemetry;
pub use command_line::run;

/// The cluster metadata and the quorum that replicates it.
pub mod metadata {
    pub use cairn_metadata::*;
    pub use cairn_quorum::{recovery, *};
}
