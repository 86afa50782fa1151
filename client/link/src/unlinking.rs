//! The last step of a promotion, which is all that `--force` does: unlinks copies, and stores where their imports ended.

use crate::{
    context::Context,
    error::{LinkError, OnSide as _},
    options::PromoteOptions,
    phases,
    reader::partition_with_later_records,
    reopen::{FORCED_LOOKUP_TIMEOUT, abandon_revert},
    report::{Report, offset_of},
    restored,
    route::{copy_of, is_recreated},
    source::{CONCURRENT_REQUESTS, Source, Topic},
    status::now_ms,
};
use cairn_client::{GroupError, OffsetAt, link::LinkedTopic};
use cairn_link_state::{Binding, Change, Cutover, Entry, LINK_SCOPE, Phase, State};
use cairn_proto::schemas::TOPIC as SCHEMAS_TOPIC;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::timeout;

/// Binds the named topics that a killed command has linked and not bound, so that they can be promoted too.
pub(crate) async fn bind_linked(context: &Context, options: &PromoteOptions) -> Result<(), LinkError> {
    if options.is_dry_run {
        return Ok(());
    }
    let linked = context.linked_topics().await?;
    let update = context.store.update(|state| {
        let unbound = options.topics.iter().filter(|name| state.binding(name).is_none());
        let bind = |found: &LinkedTopic| {
            let binding =
                Binding { topic: found.name.clone(), copy_id: found.topic_id.clone(), ..Binding::default() };
            Change::set(LINK_SCOPE, Entry::Topic(binding))
        };
        Ok(unbound.filter_map(|name| linked.get(name)).filter(|found| !found.is_promoted).map(bind).collect())
    });
    Box::pin(update).await
}

/// Promotes the topics without their source.
pub(crate) async fn force(context: &Context, options: &PromoteOptions) -> Result<Report, LinkError> {
    context.store.refresh().await?;
    context.definition()?;
    let mut report = Report::new(options.is_dry_run);
    let others =
        PromoteOptions { topics: Box::pin(reopen(context, options, &mut report)).await?, ..options.clone() };
    let bindings = Box::pin(resume(context, &others, &mut report)).await?;
    for binding in &bindings {
        copy_of(context, binding).await?;
        let progress =
            context.store.with(|state| state.progress(&binding.copy_id).cloned()).unwrap_or_default();
        let lag = progress.partitions.iter().map(|at| at.lag()).fold(0, u64::saturating_add);
        let topic = &binding.topic;
        report.notes.insert(format!(
            "{topic} was {lag} offsets behind at the last refresh; later records may be missing too"
        ));
        if let Some(stop) = context.store.with(|state| state.stop(&binding.copy_id).cloned()) {
            report.notes.insert(format!("{topic} had stopped: {}", stop.reason));
        }
        if options.is_dry_run {
            report.add(topic, "would promote", 0, stored_ends(context, binding));
        }
    }
    if !options.is_dry_run {
        let begin = |state: &State| -> Result<Vec<_>, LinkError> {
            bindings.iter().map(|binding| phases::begin(state, binding, &[], true)).collect()
        };
        context.store.update(begin).await?;
        for (binding, ends) in bindings.iter().zip(Box::pin(unlink(context, &bindings, true)).await?) {
            report.add(&binding.topic, "promoted", 0, ends);
        }
    }
    Ok(report)
}

/// Opens the named topics whose revert has begun. Returns the others.
async fn reopen(
    context: &Context,
    options: &PromoteOptions,
    report: &mut Report,
) -> Result<Vec<String>, LinkError> {
    let mut others = Vec::new();
    for binding in context.bindings(&options.topics)? {
        Box::pin(restored::adjust(context, &binding, options.is_dry_run)).await?;
        let Some(cutover @ Cutover { phase: Phase::Reverting | Phase::Reverted, .. }) =
            context.cutover(&binding)
        else {
            others.push(binding.topic);
            continue;
        };
        if !options.is_dry_run {
            Box::pin(abandon_revert(context, &binding, &cutover)).await?;
            open(context, &binding, true).await?;
        }
        let topic = &binding.topic;
        report.notes.insert(format!(
            "the revert of {topic} may have opened the source, whose later records are missing; `cairn link promote` without --force closes it"
        ));
        report.add(topic, if options.is_dry_run { "would promote" } else { "promoted" }, 0, cutover.ends);
    }
    Ok(others)
}

/// Reports the named topics that are already unlinked, and completes their state. Returns the others.
pub(crate) async fn resume(
    context: &Context,
    options: &PromoteOptions,
    report: &mut Report,
) -> Result<Vec<Binding>, LinkError> {
    let bindings = context.bindings(&options.topics)?;
    for binding in &bindings {
        Box::pin(restored::adjust(context, binding, options.is_dry_run)).await?;
    }
    let linked = context.linked_topics().await?;
    // A revert stores its phase before it links a topic, so this state has every revert that the list reflects.
    context.store.refresh().await?;
    let mut remaining = Vec::new();
    for binding in bindings {
        let topic = &binding.topic;
        let found = linked.get(topic).filter(|found| found.topic_id == binding.copy_id);
        match (context.cutover(&binding), found.filter(|found| found.is_promoted)) {
            // A restore has brought back metadata from before the promotion, or a command was killed while it reopened the copy.
            (Some(Cutover { phase: Phase::Promoted, ends, is_forced, .. }), None) if found.is_some() => {
                if options.is_dry_run {
                    report.add(topic, "would promote", 0, ends);
                } else {
                    open(context, &binding, is_forced).await?;
                    report.add(topic, "promoted", 0, ends);
                }
            }
            (Some(Cutover { phase: Phase::Promoted, ends, .. }), _) => {
                report.add(topic, "already promoted", 0, ends)
            }
            (Some(Cutover { phase: Phase::Reverting | Phase::Reverted, .. }), _) => {
                let advice = "open the copy as it is with --force; or complete `cairn link revert`, and for Kafka copy the topic again \
                     with `cairn link run --replace`";
                return Err(LinkError::blocked(format!("{topic} is reverted, or being reverted"), advice));
            }
            (_, Some(_)) if options.is_dry_run => {
                report.add(topic, "already promoted", 0, stored_ends(context, &binding))
            }
            (_, Some(promoted)) => {
                report.add(topic, "promoted", 0, Box::pin(complete(context, &binding, promoted)).await?)
            }
            (_, None) => remaining.push(binding),
        }
    }
    Ok(remaining)
}

/// Unlinks copies whose phase is `promoting`. Returns where the imports of each ended.
pub(crate) async fn unlink(
    context: &Context,
    bindings: &[Binding],
    is_forced: bool,
) -> Result<Vec<Vec<i64>>, LinkError> {
    let unlinked = stream::iter(bindings).map(|binding| async move {
        let promoted = open(context, binding, is_forced).await?;
        Box::pin(complete(context, binding, &promoted)).await
    });
    unlinked.buffered(CONCURRENT_REQUESTS).try_collect().await
}

/// Makes a copy accept producers.
async fn open(context: &Context, binding: &Binding, is_forced: bool) -> Result<LinkedTopic, LinkError> {
    if is_forced && binding.topic == SCHEMAS_TOPIC {
        Box::pin(context.target.client.schemas().adopt_accepting_data_loss())
            .await
            .on(context.target.side)?;
    }
    Box::pin(context.link.promote(&binding.topic, &binding.copy_id)).await.on(context.target.side)
}

/// Returns the ends at the last refresh. The imports ended there or later.
fn stored_ends(context: &Context, binding: &Binding) -> Vec<i64> {
    let progress = context.store.with(|state| state.progress(&binding.copy_id).cloned()).unwrap_or_default();
    progress.partitions.iter().map(|at| at.position).collect()
}

/// Stores the phase `promoted` for an unlinked copy, and returns where its imports ended.
async fn complete(
    context: &Context,
    binding: &Binding,
    promoted: &LinkedTopic,
) -> Result<Vec<i64>, LinkError> {
    // Without the phase `promoting`, another command has unlinked the topic, and checked nothing.
    let begun = context.cutover(binding).filter(|cutover| cutover.phase == Phase::Promoting);
    let cutover = begun.unwrap_or_else(|| Cutover { is_forced: true, ..Cutover::default() });
    let lookup = Box::pin(imported_ends(context, binding, promoted));
    let exact = match cutover.is_forced {
        false => Some(lookup.await?),
        true => match timeout(FORCED_LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(ends)) => {
                Box::pin(cap_groups(context, binding, &ends)).await?;
                Some(ends)
            }
            _ => None,
        },
    };
    let has_estimated_ends = exact.is_none();
    let ends = exact.unwrap_or_else(|| stored_ends(context, binding));
    let cluster = context.cluster_id().await?;
    let cutover = Cutover {
        phase: Phase::Promoted,
        ends,
        has_estimated_ends,
        promoted_ms: now_ms(),
        cluster,
        ..cutover
    };
    context.store.update(|state| phases::complete(state, binding, &cutover)).await?;
    Ok(cutover.ends)
}

/// Looks up where the imports of an unlinked copy ended.
pub(crate) async fn imported_ends(
    context: &Context,
    binding: &Binding,
    promoted: &LinkedTopic,
) -> Result<Vec<i64>, LinkError> {
    let admin = context.target.client.admin();
    let partitions: Vec<u32> = (0..promoted.partitions).collect();
    let at = OffsetAt::EpochEnd(promoted.leader_epoch.saturating_sub(1).max(0));
    let ends = admin.list_offsets(&promoted.name, &partitions, at).await.on(context.target.side)?;
    let mut ends: Vec<i64> = ends.into_iter().map(|end| end.offset.unwrap_or(0)).collect();
    let lineage = Box::pin(admin.lineage(Some(promoted.name.as_str()))).await.on(context.target.side)?;
    // For restored records without their epochs the lookup returns the log start, so the state may know better.
    if let Some(lineage) = lineage.filter(|lineage| !lineage.keeps_epochs) {
        let copied = stored_ends(context, binding);
        let stored = context.cutover(binding).filter(|cutover| !cutover.ends.is_empty());
        let known = stored.map_or(copied, |cutover| cutover.ends);
        for (partition, end) in (0..).zip(&mut ends) {
            *end = offset_of(&known, partition).min(lineage.restored_end(partition)).max(*end);
        }
    }
    Ok(ends)
}

/// If the target has lost imported records, a copied offset can lie after the end, where the group would skip new records.
async fn cap_groups(context: &Context, binding: &Binding, ends: &[i64]) -> Result<(), LinkError> {
    let groups: Vec<_> = context.store.with(|state| state.groups(&binding.copy_id).cloned().collect());
    for seen in groups {
        // Only an offset that the source had can be the link's.
        let was_beyond = |partition: u32, offset: i64| {
            let is_copy = seen.offsets.iter().any(|at| at.partition == partition && at.offset >= offset);
            is_copy && offset > offset_of(ends, partition)
        };
        if !seen.offsets.iter().any(|at| was_beyond(at.partition, at.offset)) {
            continue;
        }
        let mut offsets = context.target.group_offsets(&seen.group, false).await?;
        offsets.retain(|at| at.topic == binding.topic && was_beyond(at.partition, at.offset));
        if offsets.is_empty() {
            continue;
        }
        let capped = offsets
            .into_iter()
            .map(|at| (at.topic, at.partition, offset_of(ends, at.partition), at.metadata));
        match Box::pin(context.target.client.admin().set_group_offsets_with_metadata(&seen.group, capped))
            .await
        {
            Err(GroupError::NotEmpty { .. } | GroupError::OtherKind { .. }) => {}
            committed => committed.on(context.target.side)?,
        }
    }
    Ok(())
}

/// Describes the records that `topic`, the source of a promoted copy, has after the promotion's ends.
pub(crate) async fn later_records(
    source: &dyn Source,
    binding: &Binding,
    cutover: &Cutover,
    topic: Option<&Topic>,
) -> Result<Option<String>, LinkError> {
    let Some(topic) = topic else { return Ok(None) };
    // A producer may have created the deleted topic again.
    let ends = if is_recreated(binding, topic) { &[] } else { cutover.ends.as_slice() };
    let ends = cutover.returned_ends.as_deref().unwrap_or(ends);
    let partition = Box::pin(partition_with_later_records(source, topic, ends)).await?;
    Ok(partition.map(|partition| {
        let offset = offset_of(ends, partition);
        format!(
            "{}/{partition} is promoted, and lacks records that the source has from offset {offset} on",
            topic.name
        )
    }))
}
