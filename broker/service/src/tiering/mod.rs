//! Restores a cluster from the remote store, and reports where a restored cluster comes from.

mod lineage;
mod replaced_logs;
pub mod restore;
mod restore_notes;
mod startup;
