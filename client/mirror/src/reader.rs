//! Reads the source from the committed positions, and turns gaps and truncations into losses.

use crate::{
    Loss, LossCause,
    Side::Source,
    checkpoint::Checkpoint,
    context::Context,
    error::{ClientError as _, Interruption, OnSide as _},
    state::{Changes, PartitionKey, State},
    target::Routes,
};
use cairn_client::{ConsumeError, Consumer, OffsetAt, RecordRun, StartAt};
use std::{collections::BTreeMap, sync::Arc};

/// A run of records, or the error of one partition.
pub(crate) type Item = Result<RecordRun, ConsumeError>;

/// A `read_committed` consumer of all copied partitions.
#[derive(Debug)]
pub(crate) struct Reader {
    /// `None` if no topic is selected.
    consumer: Option<Consumer>,
}

impl Reader {
    /// Starts at the committed positions.
    pub(crate) async fn start(
        context: &Context,
        state: &State,
        routes: &Routes,
    ) -> Result<Self, Interruption> {
        if routes.is_empty() {
            return Ok(Self { consumer: None });
        }
        let mut builder = context.source.consumer().buffer_bytes(context.options.buffer_bytes.div_ceil(2));
        for (topic, route) in routes {
            for partition in 0..route.partitions {
                let key = (Arc::clone(topic), partition);
                let epoch = state.checkpoints.get(&key).and_then(|checkpoint| checkpoint.last_epoch());
                builder = builder.assign_at(&**topic, partition, state.position(&key), epoch);
            }
        }
        let consumer = builder.build().await.map_err(|error| interruption(&error))?;
        // The consumer finds topics by name, so it would apply the positions to a topic that has just been recreated.
        for (topic, known) in state.topics.iter().filter(|(topic, _)| routes.contains_key(topic.as_str())) {
            if !context.routes_to(Source, topic, &known.source_id).await? {
                return Err(Interruption::Retry(format!("source: {topic} has just been recreated")));
            }
        }
        Ok(Self { consumer: Some(consumer) })
    }

    /// Returns one partition of each topic whose next record the source cannot serve now.
    pub(crate) fn stalled(&self) -> BTreeMap<Arc<str>, u32> {
        self.consumer.iter().flat_map(Consumer::stalled_partitions).collect()
    }

    /// Waits for the next item. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Item {
        match &mut self.consumer {
            Some(consumer) => consumer.next_batch().await.unwrap_or(Err(ConsumeError::Closed)),
            None => std::future::pending().await,
        }
    }

    /// Adds the loss that `error` stands for to `changes`. Returns whether this reader can continue.
    pub(crate) async fn recover(
        &mut self,
        context: &Context,
        error: ConsumeError,
        state: &State,
        changes: &mut Changes,
    ) -> Result<bool, Interruption> {
        let (topic, partition, skipped) = match &error {
            ConsumeError::OffsetOutOfRange { topic, partition, offset, log_start, .. }
                if offset < log_start =>
            {
                (topic, *partition, Some((LossCause::Deleted, *log_start)))
            }
            ConsumeError::Damaged { topic, partition, damaged_to, .. } => {
                (topic, *partition, Some((LossCause::Corrupt, *damaged_to)))
            }
            ConsumeError::OffsetOutOfRange { topic, partition, .. }
            | ConsumeError::LogTruncated { topic, partition, .. } => (topic, *partition, None),
            _ => return Err(interruption(&error)),
        };
        let key: PartitionKey = (topic.as_str().into(), partition);
        let in_topic = |error: Interruption| error.in_topic(topic);
        let checkpoint = changes.checkpoint(state, &key);
        let (loss, can_continue) = match (skipped, &mut self.consumer) {
            (Some((cause, to)), Some(consumer)) if to > checkpoint.position => {
                let loss =
                    Loss { topic: topic.clone(), partition, cause, from: checkpoint.position, to: Some(to) };
                let loss = context.accept(loss)?;
                checkpoint.skip_to(to);
                consumer.seek(topic, partition, StartAt::Offset(to)).await.on(Source).map_err(in_topic)?;
                (Some(loss), true)
            }
            _ => (rewind_if_truncated(context, &key, checkpoint).await.map_err(in_topic)?, false),
        };
        changes.losses.push(loss.ok_or_else(|| in_topic(error.on(Source)))?);
        Ok(can_continue)
    }
}

/// Classifies an error of the consumer.
pub(crate) fn interruption(error: &ConsumeError) -> Interruption {
    match error {
        ConsumeError::Rejected { topic, .. } | ConsumeError::Corrupt { topic, .. } => {
            error.on(Source).in_topic(topic)
        }
        _ => error.on(Source),
    }
}

/// Moves the checkpoint back to where the source's log diverges from what the mirror has read, if it does.
pub(crate) async fn rewind_if_truncated(
    context: &Context,
    key: &PartitionKey,
    checkpoint: &mut Checkpoint,
) -> Result<Option<Loss>, Interruption> {
    if divergence(context, key, checkpoint).await?.is_none() {
        return Ok(None);
    }
    // The log of a deposed leader looks truncated too, so only a lookup after this check counts.
    context.require_current_routes(Source, &key.0).await?;
    let Some(from) = divergence(context, key, checkpoint).await? else { return Ok(None) };
    let topic = key.0.to_string();
    let partition = key.1;
    let to = Some(checkpoint.position);
    let loss = context.accept(Loss { topic, partition, cause: LossCause::SourceTruncated, from, to })?;
    checkpoint.rewind_to(from);
    Ok(Some(loss))
}

/// Returns the first offset before the position that the source no longer has as the mirror read it.
async fn divergence(
    context: &Context,
    key: &PartitionKey,
    checkpoint: &Checkpoint,
) -> Result<Option<i64>, Interruption> {
    let (topic, partition) = key;
    let look_up = async |at| {
        let found = context.source.admin().list_offsets(topic, &[*partition], at).await.on(Source)?;
        Ok::<_, Interruption>(found.first().map_or((None, None), |found| (found.leader_epoch, found.offset)))
    };
    let divergence = match checkpoint.last_epoch() {
        Some(last_epoch) => match look_up(OffsetAt::EpochEnd(last_epoch)).await? {
            (Some(epoch), Some(end)) => checkpoint.divergence(epoch, end),
            _ => None,
        },
        None => look_up(OffsetAt::Latest).await?.1,
    };
    let from = match divergence {
        Some(offset) => offset,
        // Copying records twice is better than skipping some.
        None => look_up(OffsetAt::Earliest).await?.1.unwrap_or(0),
    };
    Ok((from < checkpoint.position).then_some(from))
}
