//! The checks before a revert to Kafka changes anything. Each returns notes about what the options have allowed.

use super::{CONCURRENT_PARTITIONS, FORCE_ADVICE, Job, Reversal};
use crate::{
    error::LinkError,
    report::total_distance,
    revert::{Promoted, batches},
    route::{Route, copy_of, is_recreated},
    settings,
    source::{Bound, bounds, cairn::topic_of, describe_one},
    status::now_ms,
};
use cairn_link_state::Returned;
use cairn_proto::record::HEADER_BYTES;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

const LOSS_ADVICE: &str = "to revert without them, add --accept-data-loss";

impl Reversal<'_> {
    /// Describes both sides, and fails if Kafka lacks a partition.
    pub(super) async fn route(&self, topic: &Promoted) -> Result<Route, LinkError> {
        let name = &topic.binding.topic;
        let copy = topic_of(&copy_of(self.context, &topic.binding).await?);
        let source =
            describe_one(self.kafka, name).await?.filter(|source| source.partitions() >= copy.partitions());
        let source = source.ok_or_else(|| {
            let reason = format!("Kafka has no topic {name} with {} partitions", copy.partitions());
            LinkError::blocked(reason, "create the topic or its partitions there, and repeat the command")
        })?;
        Ok(Route { source, copy, binding: topic.binding.clone() })
    }

    /// Fails if the copy, whose partitions begin at `starts`, has lost something that must return.
    pub(super) fn check_copy(
        &self,
        topic: &Promoted,
        route: &Route,
        jobs: &[Job<'_>],
        starts: &[i64],
    ) -> Result<Vec<String>, LinkError> {
        let name = route.name();
        let mut notes = Vec::new();
        for (job, start) in jobs.iter().zip(starts.iter().copied()) {
            if start > job.stored().map_or(job.from, |at| at.next) {
                let note = format!("the copy of {name} has deleted records from after the promotion");
                if start > job.deletable_end {
                    return Err(LinkError::blocked(note, LOSS_ADVICE));
                }
                notes.push(format!("{note}, which do not return"));
            }
        }
        let retention_ms = settings::number(&route.copy.settings, "delete.retention.ms").unwrap_or(0);
        if settings::is_compacted(&route.copy.settings)
            && now_ms().saturating_sub(topic.cutover.promoted_ms) > retention_ms
        {
            let note = format!(
                "tombstones of {name} may have expired since the promotion, so Kafka may keep deleted keys"
            );
            if !self.options.accepts_data_loss {
                return Err(LinkError::blocked(note, LOSS_ADVICE));
            }
            notes.push(note);
        }
        Ok(notes)
    }

    /// Fails unless the returned records would continue Kafka's topic.
    pub(super) async fn check_kafka(
        &self,
        topic: &Promoted,
        route: &Route,
        jobs: &[Job<'_>],
    ) -> Result<Vec<String>, LinkError> {
        let Promoted { binding, cutover } = topic;
        let mut doubts = Vec::new();
        // After the first attempt, Kafka has returned records, and each request checks its offset.
        if !topic.has_begun() {
            let ends = bounds(self.kafka, &route.source, Bound::End).await?;
            let is_stopped = self.context.store.with(|state| state.stop(&binding.copy_id).is_some());
            if is_stopped || is_recreated(binding, &route.source) || total_distance(&ends, &cutover.ends) > 0
            {
                let name = route.name();
                doubts.push(format!(
                    "Kafka's {name} has lost records from before the promotion, which do not return"
                ));
            }
        }
        let lookups = stream::iter(jobs).map(|job| async move {
            let stored = job.stored();
            let position = Box::pin(job.locate(stored.as_ref())).await?;
            Ok::<_, LinkError>(position.has_other_records.then(|| job.describe_other_records()))
        });
        let found: Vec<Option<String>> = lookups.buffered(CONCURRENT_PARTITIONS).try_collect().await?;
        doubts.extend(found.into_iter().flatten());
        match doubts.first() {
            Some(doubt) if !self.options.is_forced => Err(LinkError::blocked(doubt.as_str(), FORCE_ADVICE)),
            _ => Ok(doubts),
        }
    }
}

impl Job<'_> {
    /// Fails if Kafka's topic would reject a record. It reads the records only if the copy's settings accept more than Kafka's.
    pub(super) async fn check_records(&self) -> Result<(), LinkError> {
        let Route { source, copy, .. } = self.route;
        let limit = |settings| {
            let bytes = settings::number(settings, "max.message.bytes");
            bytes.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(usize::MAX)
        };
        let bytes_max = limit(&source.settings);
        let needs_key = settings::is_compacted(&source.settings) && !settings::is_compacted(&copy.settings);
        if !needs_key && limit(&copy.settings) <= bytes_max {
            return Ok(());
        }
        let mut reader = self.read_copy(self.stored().map_or(self.from, |at| at.next)).await?;
        while let Some(offset) = reader.peek().await?
            && let Some(record) = reader.window.take()
        {
            let setting = if needs_key && record.key.is_none() {
                "cleanup.policy"
            } else if HEADER_BYTES + batches::size(&record) > bytes_max
                && batches::build(&Returned::default(), &[record], bytes_max)
                    .is_ok_and(|batch| batch.bytes().len() > bytes_max)
            {
                "max.message.bytes"
            } else {
                continue;
            };
            let reason = format!("Kafka's {setting} would reject offset {offset} of {}", self.name());
            return Err(LinkError::blocked(
                reason,
                "give Kafka's topic the copy's setting, and repeat the command",
            ));
        }
        Ok(())
    }
}
