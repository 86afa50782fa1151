//! The Cairn broker as a library. `main` parses the command line and calls [`node`]. The other modules form layers, and
//! each imports only the layers to its right:
//!
//! `node → {listener, http} → peers → service → replication → metadata → storage → disk`. Any layer may use `ids`,
//! `levels`, `clock` and `telemetry`.

pub mod clock;
pub mod command_line;
pub mod config;
pub mod coordinator;
pub mod disk;
pub mod http;
pub mod ids;
pub mod levels;
pub mod listener;
pub mod metadata;
pub mod node;
pub mod peers;
pub mod replication;
pub mod service;
pub mod storage;
pub mod telemetry;

pub use command_line::run;
