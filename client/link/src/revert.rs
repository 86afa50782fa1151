//! Leads back from a promotion. The phase `reverting` is stored before either side changes, and every step is safe to repeat.
//!
//! All checks come before that phase, and a dry run makes the same ones. After it, `promote --force` opens the copy again.

mod access;
mod batches;
mod to_cairn;
mod to_kafka;

use crate::{
    context::Context,
    error::LinkError,
    fence, groups,
    handover::{Handover, Plan},
    occupied,
    options::{RevertOptions, selects_group},
    phases,
    report::{Report, capped},
    restored,
    route::copy_of,
    source::Cluster,
    unlinking::imported_ends,
};
use cairn_client::link::LinkedTopic;
use cairn_link_state::{Binding, Cutover, Phase};
use cairn_mirror::Side::Target;
use cairn_proto::schemas::TOPIC as SCHEMAS_TOPIC;
use std::collections::BTreeSet;

/// A topic, and its cutover as of the command's start.
#[derive(Clone)]
struct Promoted {
    binding: Binding,
    cutover: Cutover,
}

pub(crate) async fn run(handover: &Handover<'_>, options: &RevertOptions) -> Result<Report, LinkError> {
    let Handover { context, origin, .. } = *handover;
    let source = origin.reader();
    context.load(source).await?;
    let bindings = context.bindings(&options.topics)?;
    for binding in &bindings {
        Box::pin(restored::adjust(context, binding, options.is_dry_run)).await?;
    }
    let linked = context.linked_topics().await?;
    let mut report = Report::new(options.is_dry_run);
    let mut promoted = Vec::new();
    let mut only_fenced = Vec::new();
    for binding in bindings {
        let topic = &binding.topic;
        let Some(mut cutover) = context.cutover(&binding) else {
            return Err(LinkError::blocked(format!("{topic} is not promoted"), "omit it"));
        };
        match cutover.phase {
            Phase::Reverted | Phase::Resumed => report.add(topic, "already reverted", 0, Vec::new()),
            Phase::Promoting if linked.get(topic).is_some_and(|found| found.is_promoted) => {
                let reason = format!("the promotion of {topic} was interrupted after it had opened the copy");
                return Err(LinkError::blocked(reason, "repeat `cairn link promote` first"));
            }
            Phase::Promoting => only_fenced.push((Promoted { binding, cutover }, Phase::Resumed)),
            _ if topic == SCHEMAS_TOPIC && !Box::pin(handover.can_return_schemas()).await? => {
                report
                    .notes
                    .insert("the target keeps its registry, and its new schemas do not return; to follow the source again, use `cairn link run --replace _schemas`".to_owned());
                only_fenced.push((Promoted { binding, cutover }, Phase::Reverted));
            }
            Phase::Promoted | Phase::Reverting => {
                let copy = copy_of(context, &binding).await;
                if (cutover.may_be_fenced() || cutover.has_unfinished_revert())
                    && matches!(copy, Err(LinkError::UnknownTopic { .. }))
                {
                    report
                        .notes
                        .insert(format!("the copy of {topic} was deleted, so no record or group returns"));
                    only_fenced.push((Promoted { binding, cutover }, Phase::Reverted));
                    continue;
                }
                copy?;
                context.check_linking(topic).await?;
                Box::pin(correct_ends(context, &binding, &mut cutover, linked.get(topic))).await?;
                promoted.push(Promoted { binding, cutover });
            }
        }
    }
    let fenced = promoted.iter().chain(only_fenced.iter().map(|(topic, _)| topic));
    let fences: Vec<_> = fenced.flat_map(|topic| topic.cutover.fence.iter().cloned()).collect();
    fence::check_permission(source, &fences).await?;
    if !promoted.is_empty() {
        Box::pin(check(handover, &promoted, options, &mut report)).await?;
        match &origin.0 {
            Cluster::Kafka(kafka) => {
                Box::pin(to_kafka::run(handover, kafka, &promoted, options, &mut report)).await?
            }
            Cluster::Cairn(cairn) => {
                Box::pin(to_cairn::run(handover, cairn, &promoted, options, &mut report)).await?
            }
        }
    }
    for (topic, next) in only_fenced {
        if !options.is_dry_run {
            context.require_phase(&topic.binding, topic.cutover.phase).await?;
            fence::lift(source, &topic.cutover.fence).await?;
            if let Cluster::Cairn(cairn) = &origin.0
                && topic.has_begun()
            {
                Box::pin(to_cairn::open_source(context, cairn, &topic.binding.topic)).await?;
            }
            topic.set_phase(context, topic.cutover.phase, next).await?;
        }
        report.add(
            &topic.binding.topic,
            if options.is_dry_run { "would lift the fence" } else { "fence lifted" },
            0,
            Vec::new(),
        );
    }
    if !options.is_dry_run {
        Box::pin(handover.finish()).await?;
    }
    Ok(report)
}

/// Makes the checks that both kinds of source need before the copies become read-only.
async fn check(
    handover: &Handover<'_>,
    topics: &[Promoted],
    options: &RevertOptions,
    report: &mut Report,
) -> Result<Plan, LinkError> {
    let Handover { context, origin, .. } = *handover;
    let names: BTreeSet<String> = topics.iter().map(|topic| topic.binding.topic.clone()).collect();
    // Once the copies are read-only, an earlier attempt may have moved the groups and queues, which then run on the source.
    let linked = context.linked_topics().await?;
    let is_writable = names.iter().any(|name| linked.get(name).is_some_and(|linked| linked.is_promoted));
    let plan = if is_writable { Box::pin(handover.check(&names, report)).await? } else { Plan::default() };
    let Some(pattern) = context.group_pattern()? else { return Ok(plan) };
    let usages =
        groups::usage(&context.target, &names, false, |group| selects_group(Some(&pattern), group)).await?;
    if is_writable {
        Box::pin(occupied::check(origin.reader(), &usages, |_, _| None)).await?;
    }
    if options.is_dry_run {
        report.waits_for.extend(groups::readers(&usages, "the target"));
        report.groups.extend(usages.into_keys());
    }
    Ok(plan)
}

/// Looks up again where the imports ended. With lower ends, the revert would return records that came from the source. With higher
/// ones it would omit new records, which take the offsets of imported ones that an election has lost.
async fn correct_ends(
    context: &Context,
    binding: &Binding,
    cutover: &mut Cutover,
    linked: Option<&LinkedTopic>,
) -> Result<(), LinkError> {
    let Some(promoted) = linked.filter(|linked| linked.is_promoted) else {
        if cutover.has_estimated_ends {
            let reason = format!("a broker does not list {} as promoted", binding.topic);
            return Err(LinkError::unavailable(Target, reason));
        }
        return Ok(());
    };
    let imported = Box::pin(imported_ends(context, binding, promoted)).await?;
    // The lookup returns the log start if that is higher.
    cutover.ends = if cutover.has_estimated_ends { imported } else { capped(&cutover.ends, &imported) };
    cutover.has_estimated_ends = false;
    Ok(())
}

impl Promoted {
    fn has_begun(&self) -> bool {
        self.cutover.has_unfinished_revert()
    }

    /// Fails if another command has ended the phase `from`.
    async fn set_phase(&self, context: &Context, from: Phase, to: Phase) -> Result<(), LinkError> {
        let next = Cutover { phase: to, returned_ends: None, ..self.cutover.clone() };
        Box::pin(context.store.update(|state| phases::advance(state, &self.binding, from, &next))).await
    }
}
