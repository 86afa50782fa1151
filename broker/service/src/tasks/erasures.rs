//! Runs this broker's part in the erasures that the metadata lists, and proposes its reports.

use crate::AppliedImages;
use cairn_metadata::ClusterState;
use cairn_quorum::Handle;
use cairn_replication::Eraser;
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// The delay between two polls while an erasure is unfinished.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until `stop` is cancelled. Sleeps while no compacted topic has an unfinished erasure.
pub async fn run_erasures(eraser: Eraser, metadata: Handle, images: AppliedImages, stop: CancellationToken) {
    stop.run_until_cancelled(poll_while_pending(eraser, metadata, images)).await;
}

async fn poll_while_pending(mut eraser: Eraser, metadata: Handle, mut images: AppliedImages) -> Option<()> {
    let has_work = |image: &Arc<ClusterState>| {
        let unfinished = image.erasures.iter().filter(|(_, erasure)| !erasure.pending.is_empty());
        unfinished.filter_map(|(id, _)| image.topic(*id)?.config().ok()).any(|config| config.cleanup.compact)
    };
    loop {
        let image = Arc::clone(&*images.wait_for(has_work).await.ok()?);
        let poll = move || (eraser.poll(&image), eraser);
        let reports;
        // Fails only when the process exits.
        (reports, eraser) = tokio::task::spawn_blocking(poll).await.ok()?;
        for report in reports {
            if let Err(error) = metadata.propose(report).await {
                tracing::debug!("cannot report the progress of an erasure, will retry: {error}");
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
