//! Names the records that a revert to Cairn would delete on either side, before it changes anything.
//!
//! The reversed link deletes nothing. Two other steps can: `--replace` deletes the source's topic, and the original link, once it
//! continues, applies the source's log start and settings to the copy.

use super::{Reversal, Start};
use crate::{
    error::{LinkError, OnSide as _},
    report::{capped, offset_of, total_distance},
    revert::Promoted,
    route::{self, copy_of},
    settings,
    source::{
        Bound, Topic, bounds,
        cairn::{CairnSource, topic_of},
    },
    status::now_ms,
};
use cairn_client::{
    OffsetAt, SettingsChange, TopicDescription,
    link::{Fetch, Partition},
};
use cairn_mirror::Side::Target;
use cairn_proto::schemas::TOPIC as SCHEMAS_TOPIC;
use std::time::Duration;

/// Long enough for a read from the remote store.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

impl Reversal<'_> {
    /// Returns notes for the report. Fails if records would be deleted without consent.
    pub(super) async fn check_losses(
        &self,
        topic: &Promoted,
        start: Start,
    ) -> Result<Vec<String>, LinkError> {
        let Self { context, source, options, .. } = *self;
        let name = &topic.binding.topic;
        let Some(old) = source.description(name).await?.as_ref().map(topic_of) else { return Ok(Vec::new()) };
        let described = copy_of(context, &topic.binding).await?;
        let copy = topic_of(&described);
        let copy_starts = bounds(&context.target, &copy, Bound::Start).await?;
        let old_starts = bounds(source, &old, Bound::Start).await?;
        let old_ends = bounds(source, &old, Bound::End).await?;
        let older_ends = capped(&old_ends, &copy_starts);
        let is_foreign = start == Start::Replace && old.id != topic.binding.source_id;
        let mut notes = Vec::new();
        let mut losses = Vec::new();
        if start == Start::Replace {
            let additional =
                total_distance(if is_foreign { &old_starts } else { &topic.cutover.ends }, &old_ends);
            notes.push(format!(
                "--replace deletes the source's {name}, with {additional} offsets that were never copied"
            ));
            // No fence stops the registry, and topics that never moved may use its new schemas.
            if name == SCHEMAS_TOPIC && additional > 0 {
                losses.push(format!(
                    "--replace deletes {additional} changes that only the source's registry has, and their schema ids may then name other schemas"
                ));
            }
            let older = unexpired(source, &old, &old_starts, &older_ends).await?;
            if older > 0 && !is_foreign {
                losses.push(format!(
                    "--replace deletes {older} older offsets of {name}, which only the source has"
                ));
            }
        } else {
            let kept = total_distance(&old_starts, &older_ends);
            if kept > 0 {
                notes.push(format!(
                    "the source keeps {kept} older offsets of {name} that the copy has deleted"
                ));
            }
            let missing = total_distance(&old_ends, &copy_starts);
            if missing > 0 {
                notes.push(format!(
                    "the copy of {name} has deleted {missing} newer offsets, which do not return"
                ));
            }
            let older = unexpired(&context.target, &copy, &copy_starts, &old_starts).await?;
            if older > 0 {
                losses.push(format!("the link deletes {older} offsets of {name} in the copy, because the source has deleted them"));
            }
        }
        // The registry fixes the settings of its topic.
        if !is_foreign && !described.summary.internal {
            losses.extend(Box::pin(self.losses_by_settings(topic, &old, &described)).await?);
            let differences =
                old.settings.iter().filter(|(key, value)| copy.settings.get(*key) != Some(value));
            notes.extend(
                differences
                    .map(|(key, value)| format!("the source's {name} keeps {key}={value}, unlike the copy")),
            );
        }
        if !losses.is_empty() && !options.accepts_data_loss {
            let advice =
                "save those records or correct the settings; to delete the records, add --accept-data-loss";
            return Err(LinkError::blocked(
                format!("the revert would lose records: {}", losses.join("; ")),
                advice,
            ));
        }
        Ok([notes, losses].concat())
    }

    /// Lets the copy's brokers count the records that the settings delete once the link continues.
    async fn losses_by_settings(
        &self,
        topic: &Promoted,
        old: &Topic,
        copy: &TopicDescription,
    ) -> Result<Vec<String>, LinkError> {
        let name = &old.name;
        let applied = route::setting_changes(self.context, &topic.binding, old, &copy.configs)?;
        // Whatever its own settings are, the copy follows what the source's retention deletes.
        let own = topic_of(copy).settings;
        let retention = ["cleanup.policy", "retention.bytes", "retention.ms"]
            .into_iter()
            .filter(|key| has_retention(old) && old.settings.get(*key) != own.get(*key))
            .filter_map(|key| Some((key.to_owned(), Some(old.settings.get(key)?.clone()))));
        let mut losses = Vec::new();
        for changes in [applied, retention.collect()].iter().filter(|changes| !changes.is_empty()) {
            let change = SettingsChange::topic(route::alteration(name, changes)).dry_run(true);
            for deletion in
                Box::pin(self.context.target.client.admin().change_settings(change)).await.on(Target)?
            {
                let settings = deletion.settings.join(" and ");
                losses.push(format!(
                    "{settings} of the source or of --config deletes up to {} records of {name}",
                    deletion.records
                ));
            }
        }
        losses.dedup();
        Ok(losses)
    }
}

fn has_retention(topic: &Topic) -> bool {
    topic.settings.get("cleanup.policy").is_some_and(|policy| policy.contains("delete"))
}

/// Counts the offsets from `starts` to `ends` that are within the topic's `retention.ms`. Retention deletes whole segments, so two
/// clusters with equal settings have different starts, which is no loss.
async fn unexpired(
    cluster: &CairnSource,
    topic: &Topic,
    starts: &[i64],
    ends: &[i64],
) -> Result<u64, LinkError> {
    let all = total_distance(starts, ends);
    let retention_ms =
        settings::number(&topic.settings, "retention.ms").filter(|_| all > 0 && has_retention(topic));
    let Some(retention_ms) = retention_ms else { return Ok(all) };
    let limit_ms = i64::try_from(now_ms().saturating_sub(retention_ms)).unwrap_or(0);
    let at = OffsetAt::Timestamp(limit_ms);
    let partitions: Vec<u32> = (0..topic.partitions()).collect();
    let found =
        Box::pin(cluster.client.admin().list_offsets(&topic.name, &partitions, at)).await.on(cluster.side)?;
    let mut firsts = Vec::new();
    for found in found {
        let start = offset_of(starts, found.partition);
        let first = found.offset.unwrap_or(i64::MAX).min(offset_of(ends, found.partition));
        // Old timestamps alone prove nothing, because retention counts from the arrival.
        let is_old =
            first > start && arrived_before(cluster, topic, found.partition, first - 1, limit_ms).await;
        firsts.push(if is_old { first } else { start });
    }
    Ok(total_distance(&firsts, ends))
}

/// Whether the segment that holds `offset` is known to have begun before `limit_ms`. A release that reports no arrival expires
/// records by their timestamps.
async fn arrived_before(
    cluster: &CairnSource,
    topic: &Topic,
    partition: u32,
    offset: i64,
    limit_ms: i64,
) -> bool {
    let fetches = [Fetch::new(Partition::new(&topic.name, &topic.id, partition), offset)];
    match Box::pin(cluster.client.fetch_batches(&fetches, 1, FETCH_TIMEOUT)).await.pop().flatten() {
        Some(Ok(fetched)) if !fetched.source.batches.is_empty() => {
            fetched.source.arrival.is_none_or(|arrival| arrival.first_ms < limit_ms)
        }
        _ => false,
    }
}
