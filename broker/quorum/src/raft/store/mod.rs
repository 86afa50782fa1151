//! A voter's persistent state: its log, vote and state machine.

pub(super) mod applier;
mod engine;
pub(super) mod fence_file;
pub(super) mod flushes;
pub(super) mod log_store;
pub(super) mod maintenance;
pub(super) mod open;
pub(super) mod reset;
mod reset_file;
pub(super) mod state_machine;
pub(super) mod voter_file;
pub(super) mod write_timer;
