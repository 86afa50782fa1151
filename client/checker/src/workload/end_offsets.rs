//! Polls the partitions' end offsets. The offsets that one client sees must never decrease.

use super::Shared;
use cairn_client::{AdminError, OffsetAt};
use std::{sync::Arc, time::Duration};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Polls until sending has stopped.
pub(super) async fn poll(shared: Shared) {
    while shared.final_offsets().is_none() {
        // A failed request is retried in the next round.
        let _ = poll_once(&shared).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn poll_once(shared: &Shared) -> Result<(), AdminError> {
    let partitions: Vec<u32> = (0..shared.options.partitions).collect();
    let known: Vec<i64> = partitions.iter().map(|partition| shared.recorder.known_end(*partition)).collect();
    let topic = &shared.options.topic;
    let offsets = shared.client.admin().list_offsets(topic, &partitions, OffsetAt::Latest).await?;
    for (result, known) in offsets.iter().zip(known) {
        if let Some(end) = result.offset {
            shared.recorder.record_end(result.partition, known, end);
        }
    }
    Ok(())
}

/// Returns the highest known end offset of each partition. Retries until the brokers respond or the timeout expires.
pub(super) async fn final_offsets(shared: &Shared) -> Arc<[i64]> {
    let retry = async {
        while poll_once(shared).await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    // Without a response, the acknowledged offsets determine how far to read.
    let _ = tokio::time::timeout(shared.options.stall_timeout, retry).await;
    (0..shared.options.partitions).map(|partition| shared.recorder.known_end(partition)).collect()
}
