//! Tests the quorum on real directories: openraft's storage suite, and several brokers in one process.

mod cluster;
pub(crate) mod network;
mod storage_suite;

use crate::MetadataOptions;
use std::time::Duration;

/// With this election timeout, a leader stays in office when a thread stalls for two seconds.
pub(crate) const STABLE_ELECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the options for tests that an unplanned election would fail. Each voter has its own runtime, so a test cannot
/// pause the quorum's clock.
pub(crate) fn stable_options() -> MetadataOptions {
    MetadataOptions {
        election_timeout: STABLE_ELECTION_TIMEOUT,
        proposal_timeout: 15 * STABLE_ELECTION_TIMEOUT,
        ..MetadataOptions::default()
    }
}
