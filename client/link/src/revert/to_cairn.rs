//! Reverts to a Cairn source: a link in the opposite direction copies the topics back, and promotes them there. The offsets
//! stay equal, so the original link then continues as a standby.
//!
//! The reversed link only appends: the source keeps its log start and its settings, because it may hold more history than the copy.

mod losses;
mod permission;
mod plan;

use super::Promoted;
use crate::{
    command::with_heartbeats,
    context::Context,
    error::{LinkError, OnSide as _},
    fence,
    handover::Handover,
    options::{PromoteOptions, RevertOptions, VerifyOptions},
    phases, promote,
    report::{Report, total_distance},
    route::{self, Route, copy_of},
    settings::is_compacted,
    source::{
        Bound, Source, Topic, bounds,
        cairn::{CairnSource, topic_of},
    },
    status::now_ms,
    unlinking, verify,
    waiting::catch_up,
};
use cairn_client::NewTopic;
use cairn_link_state::{Binding, Change, Definition, Entry, LINK_SCOPE, Phase, SourceKind, Verified};
use cairn_mirror::{Side, settings::Settings};
use plan::Plan;
use std::time::Duration;
use tokio::time::sleep;

/// The link in the opposite direction has the original's name and this suffix.
const NAME_SUFFIX: &str = "-revert";
/// Shorter than the time for which a promotion waits before it opens a topic.
const PHASE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What happens to the source's topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// It ends where the promotion did, so the copy continues it.
    Reuse,
    /// It has other records, and is deleted.
    Replace,
    /// It is missing, or an earlier attempt has linked it.
    Ready,
}

/// In `back`, the roles are reversed: its target is the original source.
struct Reversal<'a> {
    context: &'a Context,
    handover: &'a Handover<'a>,
    source: &'a CairnSource,
    back: Context,
    options: &'a RevertOptions,
}

pub(super) async fn run(
    handover: &Handover<'_>,
    source: &CairnSource,
    topics: &[Promoted],
    options: &RevertOptions,
    report: &mut Report,
) -> Result<(), LinkError> {
    let context = handover.context;
    let reversal = Reversal { context, handover, source, back: reversed(context, source), options };
    match reversal.back.load(&context.target).await {
        Ok(()) => {}
        Err(LinkError::UnknownLink(_)) => reversal.back.store.check_creation().await?,
        Err(error) => return Err(error),
    }
    let mut plans = Vec::new();
    for topic in topics {
        let plan = Box::pin(reversal.plan(topic)).await?;
        if plan.start != Start::Ready {
            reversal.back.check_linking(&topic.binding.topic).await?;
        }
        report.notes.extend(Box::pin(reversal.check_losses(&plan.topic, plan.start)).await?);
        plans.push(plan);
    }
    report.notes.extend(Box::pin(reversal.check_writes(topics)).await?);
    let replaced = plans.iter().filter(|plan| plan.start == Start::Replace);
    let replaced = replaced.map(|plan| plan.topic.binding.topic.clone()).collect();
    Box::pin(handover.check_replacement(replaced, report)).await?;
    if !options.is_dry_run {
        return Box::pin(reversal.run(topics, report)).await;
    }
    for Plan { topic, start, .. } in plans {
        let ends =
            bounds(&context.target, &topic_of(&copy_of(context, &topic.binding).await?), Bound::End).await?;
        let kept = if start == Start::Reuse { topic.cutover.ends.as_slice() } else { &[] };
        let result = if start == Start::Replace { "would replace" } else { "would revert" };
        report.add(&topic.binding.topic, result, total_distance(kept, &ends), ends);
    }
    Ok(())
}

fn reversed(context: &Context, source: &CairnSource) -> Context {
    let target = CairnSource { client: source.client.clone(), side: Side::Source, username: None };
    Context::on(&format!("{}{NAME_SUFFIX}", context.name), target, context.status.clone())
}

/// Opens the source's topic, if an unfinished revert has linked it.
pub(super) async fn open_source(
    context: &Context,
    source: &CairnSource,
    name: &str,
) -> Result<(), LinkError> {
    let back = reversed(context, source);
    if back.linked_topics().await?.get(name).is_some_and(|linked| !linked.is_promoted) {
        let options = PromoteOptions { topics: vec![name.to_owned()], ..PromoteOptions::default() };
        Box::pin(unlinking::bind_linked(&back, &options)).await?;
        Box::pin(unlinking::force(&back, &options)).await?;
    }
    Ok(())
}

fn diverged(topic: &str) -> LinkError {
    let reason = format!("the source's {topic} does not end where the promotion did");
    LinkError::blocked(
        reason,
        "save its additional records if you need them; --replace then deletes that topic, and copies it again",
    )
}

/// Returns whether a topic with these ends has exactly the offsets that the promotion had imported.
fn ends_at(ends: &[i64], promoted: &[i64]) -> bool {
    ends.len() <= promoted.len() && total_distance(ends, promoted) == 0 && total_distance(promoted, ends) == 0
}

impl Reversal<'_> {
    async fn run(&self, stored: &[Promoted], report: &mut Report) -> Result<(), LinkError> {
        let Self { context, back, options, .. } = self;
        let source_cluster = context.target.cluster_id().await?;
        let groups = context.definition()?.groups;
        let definition = Definition {
            source_kind: SourceKind::Cairn,
            source_cluster,
            groups,
            settings: Settings::new(),
            expects_acls: false,
            expects_regex: false,
            exclude: None,
        };
        back.define(&context.target, definition).await?;
        let mut routes = Vec::new();
        let mut topics = Vec::new();
        for topic in stored {
            // Another revert may have advanced since the first plan, and this one must not delete or link its result.
            back.store.refresh().await?;
            let Plan { topic, start, outdated } = Box::pin(self.plan(topic)).await?;
            if start == Start::Replace {
                report.notes.extend(Box::pin(self.check_losses(&topic, start)).await?);
            }
            if let Some(phase) = outdated {
                Box::pin(self.rebind(&topic, phase, Phase::Promoted)).await?;
            }
            routes.extend(Box::pin(self.link_source(&topic, start)).await?);
            topics.push(topic);
        }
        let topics = topics.as_slice();
        // The topics stay writable during the long part of the copy and of the comparison.
        context.status.step("copying the topics back");
        Box::pin(catch_up(back, &context.target, &routes, options.timeout)).await?;
        Box::pin(verify::compare(back, &context.target, &routes, &VerifyOptions::default())).await?;
        let moving = Box::pin(super::check(self.handover, topics, options, report)).await?;
        Box::pin(self.handover.prepare(&moving)).await?;
        context.status.step("making the topics read-only");
        for Promoted { binding, .. } in topics {
            context.require_phase(binding, Phase::Reverting).await?;
            Box::pin(context.link.link_topic(&binding.topic, &binding.copy_id)).await.on(Side::Target)?;
        }
        let names = topics.iter().map(|topic| topic.binding.topic.clone()).collect();
        // `check_losses` has judged the log starts.
        let promotion = PromoteOptions {
            topics: names,
            accepts_data_loss: true,
            timeout: options.timeout,
            ..PromoteOptions::default()
        };
        let command = Box::pin(promote::run(back, &context.target, self.handover, &promotion));
        let promoted = tokio::select! {
            promoted = Box::pin(with_heartbeats(back, &promotion.topics, false, command)) => promoted?,
            error = Box::pin(self.overtaken(topics)) => return Err(error),
        };
        report.groups.extend(promoted.groups);
        report.moved.extend(promoted.moved);
        report.notes.extend(promoted.notes);
        for topic in topics {
            let ends = Box::pin(self.rebind(topic, Phase::Reverting, Phase::Resumed)).await?;
            report.add(&topic.binding.topic, "reverted", total_distance(&topic.cutover.ends, &ends), ends);
        }
        Ok(())
    }

    /// Returns when another command has ended the revert, so that this one does not open the source beside a reopened copy.
    async fn overtaken(&self, topics: &[Promoted]) -> LinkError {
        let store = &self.context.store;
        loop {
            sleep(PHASE_POLL_INTERVAL).await;
            // The promotion reports a cluster that is unreachable.
            drop(store.refresh().await);
            for topic in topics {
                if let Err(error) =
                    store.with(|state| phases::require(state, &topic.binding, Phase::Reverting))
                {
                    return error;
                }
            }
        }
    }

    /// Makes the source's topic a copy, and lifts its fence. Returns no route if an earlier attempt has promoted it again.
    async fn link_source(&self, topic: &Promoted, start: Start) -> Result<Option<Route>, LinkError> {
        let Self { context, source, back, .. } = self;
        let Promoted { binding, cutover } = topic;
        let name = &binding.topic;
        context.require_phase(binding, cutover.phase).await?;
        // A binding from before this phase belongs to an earlier revert.
        let is_outdated = !topic.has_begun() || start != Start::Ready;
        if let Some(earlier) = back.binding(name).filter(|_| is_outdated) {
            back.forget(&earlier).await?;
        }
        topic.set_phase(context, cutover.phase, Phase::Reverting).await?;
        let current = topic_of(&copy_of(context, binding).await?);
        match start {
            Start::Ready => {}
            Start::Replace => back.delete_topic(name).await?,
            Start::Reuse => {
                Box::pin(back.link.link_topic(name, &binding.source_id)).await.on(Side::Source)?;
                // The fence denies imports too.
                fence::lift(*source, &cutover.fence).await?;
                let ends = Box::pin(back.link.ends(name, &binding.source_id)).await.on(Side::Source)?;
                if !ends_at(&ends, &cutover.ends) {
                    return Err(diverged(name));
                }
                let verified = |partition| {
                    let offset =
                        context.store.with(|state| state.verified(&binding.copy_id, partition).offset);
                    Change::set(
                        &binding.source_id,
                        Entry::Verified(Verified { partition, offset, ..Verified::default() }),
                    )
                };
                // Tombstones may have expired since the promotion, and only a comparison from the start reveals that.
                if !is_compacted(&current.settings) {
                    back.store.write((0..current.partitions()).map(verified).collect()).await?;
                }
                route::bind(back, &context.target, &current, &binding.source_id).await?;
            }
        }
        Box::pin(self.recreate(topic, &current)).await?;
        let linked = back.linked_topics().await?;
        let linked = linked.get(name).filter(|_| start == Start::Ready);
        if linked.is_some_and(|linked| linked.is_promoted) {
            return fence::lift(*source, &cutover.fence).await.map(|()| None);
        }
        let mut found = Box::pin(route::establish(back, &context.target, current, linked)).await?;
        fence::lift(*source, &cutover.fence).await?;
        Box::pin(route::follow(back, &mut found)).await?;
        Ok(Some(found.route))
    }

    /// Creates a replaced topic with the settings that it had, unless it exists.
    async fn recreate(&self, topic: &Promoted, current: &Topic) -> Result<(), LinkError> {
        let Some(replaced) = &topic.cutover.replaced else { return Ok(()) };
        if self.back.describe_copy(&current.name).await?.is_some() {
            return Ok(());
        }
        let new = NewTopic::named(&current.name).partitions(current.partitions());
        let new = replaced.settings.iter().fold(new, |new, (key, value)| new.config(key, value));
        let new = new.replication_factor(replaced.replication_factor);
        let id = Box::pin(self.back.link.create_topic(new)).await.on(Side::Source)?.topic_id;
        route::bind(&self.back, &self.context.target, current, &id).await.map(drop)
    }

    /// Binds the copy to the topic that the reversed link has filled, and returns the offsets that they share.
    async fn rebind(&self, topic: &Promoted, from: Phase, to: Phase) -> Result<Vec<i64>, LinkError> {
        let Self { context, back, .. } = self;
        let id = &topic.binding.copy_id;
        let name = &topic.binding.topic;
        let lost = || LinkError::UnknownTopic { topic: name.clone(), place: "in the source's link" };
        let returned = back.binding(name).ok_or_else(lost)?;
        let ends = match to {
            Phase::Resumed => back.cutover(&returned).ok_or_else(lost)?.ends,
            _ => topic.cutover.ends.clone(),
        };
        context.require_phase(&topic.binding, from).await?;
        let is_outdated = |entry: &Entry| {
            matches!(entry, Entry::Epoch(_) | Entry::Stop(_) | Entry::Group(_) | Entry::Progress(_))
        };
        let mut changes = context.store.with(|state| state.removals(id, is_outdated));
        for (partition, end) in (0..).zip(ends.iter().copied()) {
            let offset =
                back.store.with(|state| state.verified(&returned.copy_id, partition).offset).min(end);
            let known = context.store.with(|state| state.verified(id, partition));
            let verified = Verified { offset, mismatch: None, ..known };
            changes.push(Change::set(id, Entry::Verified(verified)));
        }
        let binding = Binding { source_id: returned.copy_id, linked_ms: now_ms(), ..topic.binding.clone() };
        changes.push(Change::set(LINK_SCOPE, Entry::Topic(binding)));
        context.store.write(changes).await?;
        topic.set_phase(context, from, to).await.map(|()| ends)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_is_reused_only_with_exactly_the_promoted_offsets() {
        assert!(ends_at(&[5, 7], &[5, 7]) && ends_at(&[5], &[5, 0]));
        assert!(!ends_at(&[5, 8], &[5, 7]) && !ends_at(&[5, 6], &[5, 7]));
        assert!(!ends_at(&[5], &[5, 7]) && !ends_at(&[5, 7, 0], &[5, 7]));
    }
}
