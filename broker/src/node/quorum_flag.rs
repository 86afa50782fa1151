//! Reports a `--quorum` that differs from the voters in the data directory. The broker starts anyway, because it cannot tell
//! a mistake from a cluster that has shrunk or is about to grow.

use crate::config::Config;
use cairn_quorum::Handle;

/// Logs the difference, if any. The broker must have registered, so that its metadata is current.
pub(super) fn log_difference(config: &Config, metadata: &Handle) {
    let mut listed: Vec<u32> = config.voters().into_iter().map(|(id, _)| id).collect();
    listed.sort_unstable();
    let voters: Vec<u32> = metadata.quorum().borrow().voters.iter().map(|voter| voter.broker.get()).collect();
    let registered: Vec<u32> = metadata.image().brokers.keys().map(|broker| broker.get()).collect();
    if cairn_values::quorum::contradicts(&listed, &voters, &registered) {
        tracing::warn!(
            "--quorum contradicts the data directory: it lists the voters {listed:?}, but this broker stays in the \
             directory's cluster, whose voters are {voters:?}. To join another cluster, start it with a new, empty \
             --data-dir. See: cairn doctor explain quorum-mismatch"
        );
    } else if !listed.is_empty() && !voters.is_empty() && listed != voters {
        tracing::info!("--quorum lists the voters {listed:?}; using the cluster's current voters {voters:?}");
    }
}
