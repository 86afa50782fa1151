//! The options and dependencies with which a broker opens its metadata.

use crate::{PeerTransport, Voter};
use cairn_base::{clock::SharedClock, ids::BrokerId, levels::FeatureLevel};
use cairn_disk::SharedDisk;
use cairn_metadata::Timeouts;
use cairn_storage::{CommitDriver, ScrubOptions};
use std::{path::PathBuf, sync::Arc, time::Duration};

/// Limits and timeouts of the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataOptions {
    /// The maximum number of queued proposals. Further ones are rejected as busy.
    pub proposals_max: usize,
    /// A snapshot is written after this many commands.
    pub snapshot_after_commands: u64,
    /// A snapshot is also written once the log reaches this size.
    pub snapshot_after_bytes: u64,
    /// With several voters, the number of entries kept from before a snapshot, for followers that lag slightly.
    pub retained_entries: u64,
    /// Voters start an election after one to two times this long without contact with a leader. Should be several times
    /// the worst sync latency of the metadata disk.
    pub election_timeout: Duration,
    /// The controller fences a broker that is silent for this long. A replacement process with its id must wait for
    /// that.
    pub session_timeout: Duration,
    /// A proposal fails if it is not accepted or answered within this time.
    pub proposal_timeout: Duration,
    /// How the log is scrubbed for damage. A snapshot replaces damaged entries.
    pub scrub: ScrubOptions,
    /// The highest feature level that this broker reports, unless the cluster's is higher already.
    pub level_limit: FeatureLevel,
}

impl MetadataOptions {
    pub(crate) fn timeouts(&self) -> Timeouts {
        Timeouts { election: self.election_timeout, session: self.session_timeout }
    }
}

impl Default for MetadataOptions {
    fn default() -> Self {
        let timeouts = Timeouts::default();
        Self {
            proposals_max: 16_384,
            snapshot_after_commands: 10_000,
            snapshot_after_bytes: 16 << 20,
            retained_entries: 1000,
            election_timeout: timeouts.election,
            session_timeout: timeouts.session,
            proposal_timeout: timeouts.proposal(),
            scrub: ScrubOptions::default(),
            level_limit: FeatureLevel::LATEST,
        }
    }
}

/// The parameters of [`Handle::open`](crate::Handle::open).
pub struct MetadataSetup {
    /// The file system.
    pub disk: SharedDisk,
    /// The metadata directory (`<data-dir>/metadata`), created if missing. Its parent must exist.
    pub path: PathBuf,
    /// Limits and timeouts.
    pub options: MetadataOptions,
    /// The clock, used only for timestamps.
    pub clock: SharedClock,
    /// What drives the journal's syncs.
    pub driver: CommitDriver,
    /// This broker.
    pub broker: BrokerId,
    /// This broker's internal address as others reach it; empty without a transport.
    pub address: String,
    /// The initial voters: the same list on every broker, whether or not it includes this one. Empty for a single
    /// broker. Ignored once the cluster is formed, when the metadata defines the membership.
    pub voters: Vec<Voter>,
    /// The transport to other brokers; `None` for a single broker.
    pub transport: Option<Arc<dyn PeerTransport>>,
}
