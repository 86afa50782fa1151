//! The broker's background loops.

pub(super) mod applier;
pub(super) mod catch_up_window;
pub(super) mod disk_reports;
pub(super) mod erasures;
pub(super) mod feature_level;
pub(super) mod isr_changes;
pub(super) mod load_reports;
pub(super) mod repair;
pub(super) mod self_fencing;
pub(super) mod topic_defaults;
