//! Polls the partitions' end offsets. The offsets that one client sees must never decrease.

use super::Shared;
use cairn_client::{AdminError, OffsetAt};
use std::{sync::Arc, time::Duration};

const EVERY: Duration = Duration::from_millis(200);

/// Polls until sending has stopped.
pub(super) async fn ask(shared: Shared) {
    while shared.target().is_none() {
        // A failed request is retried in the next round.
        let _ = once(&shared).await;
        tokio::time::sleep(EVERY).await;
    }
}

async fn once(shared: &Shared) -> Result<(), AdminError> {
    let partitions: Vec<u32> = (0..shared.options.partitions).collect();
    let known: Vec<i64> = partitions.iter().map(|partition| shared.recorder.known_end(*partition)).collect();
    let topic = &shared.options.topic;
    let told = shared.client.admin().list_offsets(topic, &partitions, OffsetAt::Latest).await?;
    for (answer, known) in told.iter().zip(known) {
        if let Some(end) = answer.offset {
            shared.recorder.end_told(answer.partition, known, end);
        }
    }
    Ok(())
}

/// Returns the highest known end offset of each partition. Retries until the brokers respond or the timeout expires.
pub(super) async fn last(shared: &Shared) -> Arc<[i64]> {
    let answered = async {
        while once(shared).await.is_err() {
            tokio::time::sleep(EVERY).await;
        }
    };
    // Without a response, the acknowledged offsets determine how far to read.
    let _ = tokio::time::timeout(shared.options.patience, answered).await;
    (0..shared.options.partitions).map(|partition| shared.recorder.known_end(partition)).collect()
}
