//! Starts a link, and runs its loops: the copier, the watcher, group offsets, ACLs, schemas and the heartbeat.

use crate::{
    acls,
    context::Context,
    copier::{self, Limits, Routes},
    error::LinkError,
    event::Event,
    groups, heartbeat,
    options::Options,
    report::{Report, total_distance},
    schemas::{self, SchemaImporter},
    source::{Bound, Source, bounds, cairn::topic_of},
    watcher::{Watcher, selection},
};
use cairn_link_state::{Activity, Definition, Phase};
use std::{collections::BTreeMap, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};

const STARTUP_RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(
    context: &Context,
    source: &dyn Source,
    options: &Options,
    importer: Option<&dyn SchemaImporter>,
) -> Result<!, LinkError> {
    loop {
        match Box::pin(start(context, source, options)).await {
            Err(error) if error.is_transient() => {
                context.status.record::<()>(Activity::Refresh, "", &Err(error))
            }
            started => break started?,
        }
        sleep(STARTUP_RETRY_INTERVAL).await;
    }
    let interval = options.refresh_interval;
    let (publish, routes) = watch::channel(Routes::new());
    let refreshed = Notify::new();
    let watcher = refresh_topics(Watcher::new(context, source, options, publish), interval, &refreshed);
    let heartbeats = async {
        // Before the first refresh, a heartbeat would present the stored lag as current.
        refreshed.notified().await;
        repeat(context, Activity::StoreStatus, interval, async || heartbeat::beat(context, options).await)
            .await
    };
    let groups = async {
        sleep(interval).await;
        repeat(context, Activity::CopyGroup, interval, async || match context.group_pattern()? {
            Some(pattern) => groups::sync(context, source, &pattern).await,
            None => Ok(()),
        })
        .await
    };
    let acls = async {
        if options.copies_acls != Some(true) {
            std::future::pending::<!>().await;
        }
        repeat(context, Activity::CopyAcls, interval, async || acls::sync(context, source).await).await
    };
    let imports = async {
        let Some(importer) = importer else { std::future::pending::<!>().await };
        schemas::follow(context, importer, interval).await
    };
    let limits =
        Limits { buffer_bytes: options.buffer_bytes, bytes_per_second_max: options.bytes_per_second_max };
    tokio::select! {
        never = Box::pin(copier::run(context, source, limits, routes)) => match never {},
        never = Box::pin(watcher) => match never {},
        never = Box::pin(heartbeats) => match never {},
        never = Box::pin(groups) => match never {},
        never = Box::pin(acls) => match never {},
        never = Box::pin(imports) => match never {},
    }
}

async fn refresh_topics(mut watcher: Watcher<'_>, interval: Duration, refreshed: &Notify) -> ! {
    loop {
        watcher.refresh().await;
        refreshed.notify_one();
        sleep(interval).await;
    }
}

async fn repeat(
    context: &Context,
    activity: Activity,
    interval: Duration,
    attempt: impl AsyncFn() -> Result<(), LinkError>,
) -> ! {
    loop {
        let result = Box::pin(attempt()).await;
        context.status.record(activity, "", &result);
        sleep(interval).await;
    }
}

/// Checks the clusters and the named topics, and returns the source's id. Changes nothing.
async fn check(context: &Context, source: &dyn Source, options: &Options) -> Result<String, LinkError> {
    let source_cluster = source.cluster_id().await?;
    if source_cluster == context.target.cluster_id().await? {
        return Err(LinkError::blocked(
            "the source and the target are the same cluster",
            "check both addresses",
        ));
    }
    match context.load(source).await {
        Ok(()) | Err(LinkError::UnknownLink(_)) => {}
        Err(error) => return Err(error),
    }
    let selection = selection(context, source, options).await?;
    match options.topics.iter().find(|topic| !selection.contains_key(*topic)) {
        Some(topic) => {
            Err(LinkError::UnknownTopic { topic: topic.clone(), place: "on the source, or is internal" })
        }
        None => Ok(source_cluster),
    }
}

async fn start(context: &Context, source: &dyn Source, options: &Options) -> Result<(), LinkError> {
    let source_cluster = check(context, source, options).await?;
    let source_kind = source.kind();
    let mut definition = context.definition().unwrap_or_else(|_unknown| Definition {
        source_kind,
        source_cluster: source_cluster.clone(),
        groups: None,
        settings: BTreeMap::new(),
        expects_acls: false,
        expects_regex: false,
        exclude: None,
    });
    options.update(&mut definition);
    let stored_exclude = definition.exclude.clone().filter(|_| options.needs_stored_exclude());
    context.define(source, definition).await?;
    let changes = context.store.with(|state| schemas::on_start(state, options.imports_schemas));
    context.store.write(changes).await?;
    let name = context.name.clone();
    context.status.report(Event::Started { name, source_kind, source_cluster, stored_exclude });
    for topic in &options.replace {
        Box::pin(replace(context, source, topic, options)).await?;
    }
    Ok(())
}

/// Returns whether `--replace` deletes the topic's copy. It spares a healthy one, so that a restart with the same options does
/// not copy the topic once more.
async fn is_replaceable(context: &Context, topic: &str) -> Result<bool, LinkError> {
    let Some(binding) = context.binding(topic) else { return Ok(false) };
    let id = &binding.copy_id;
    if context.describe_copy(topic).await?.is_none_or(|copy| copy.summary.topic_id != *id) {
        // Only `revert` lifts the fence of a deleted copy, and it needs the copy's entries.
        return Ok(context.cutover(&binding).is_none_or(|cutover| !cutover.may_be_fenced()));
    }
    let is_damaged = context.store.with(|state| state.is_damaged(id));
    let is_linked = context.linked_topics().await?.get(topic).is_some_and(|linked| !linked.is_promoted);
    let phase = context.cutover(&binding).map(|cutover| cutover.phase);
    // A revert that cannot return the schemas leaves their topic unlinked.
    let is_own_registry = topic == cairn_proto::schemas::TOPIC && phase == Some(Phase::Reverted);
    Ok((is_linked || is_own_registry)
        && match phase {
            None | Some(Phase::Resumed) => is_damaged,
            Some(Phase::Reverted) => true,
            Some(Phase::Promoting) if is_damaged => {
                let reason = format!("{topic} has an unfinished promotion");
                return Err(LinkError::blocked(reason, "lift its fence with `cairn link revert` first"));
            }
            Some(Phase::Promoting | Phase::Promoted | Phase::Reverting) => false,
        })
}

async fn replace(
    context: &Context,
    source: &dyn Source,
    topic: &str,
    options: &Options,
) -> Result<(), LinkError> {
    let Some(binding) = context.binding(topic) else { return Ok(()) };
    if !is_replaceable(context, topic).await? {
        return Ok(());
    }
    if selection(context, source, options).await?.get(topic) != Some(&true) {
        let reason = format!("{topic} would not be copied again, so its copy stays");
        return Err(LinkError::blocked(
            reason,
            "check that the source has the topic, and that the command selects it",
        ));
    }
    if context.describe_copy(topic).await?.is_some_and(|copy| copy.summary.topic_id == binding.copy_id) {
        context.delete_topic(topic).await?;
    }
    context.forget(&binding).await?;
    context.status.report(Event::Replaced { topic: topic.to_owned() });
    Ok(())
}

/// Reports what the link would do with each topic, and how many offsets it would copy.
pub(crate) async fn plan(
    context: &Context,
    source: &dyn Source,
    options: &Options,
) -> Result<Report, LinkError> {
    check(context, source, options).await?;
    let names: Vec<String> = selection(context, source, options).await?.into_keys().collect();
    let linked = context.linked_topics().await?;
    let mut report = Report::new(true);
    let omissions = context.store.with(|state| options.omissions(state));
    report.notes.extend(omissions.into_iter().filter_map(|(_, problem)| problem).map(str::to_owned));
    if options.needs_stored_exclude()
        && let Some(pattern) = context.excluded_pattern()?
    {
        report.notes.insert(format!("--regex omits the topics that match the stored --exclude {pattern}"));
    }
    for (name, topic) in names.iter().zip(source.describe(&names).await) {
        let Some(topic) = topic? else {
            report.add(name, "deleted on the source", 0, Vec::new());
            continue;
        };
        let is_replaced = options.replace.contains(name) && is_replaceable(context, name).await?;
        let is_idle = context.binding(name).is_some_and(|binding| {
            context.store.with(|state| {
                !state.follows_source(&binding.copy_id) || state.stop(&binding.copy_id).is_some()
            })
        });
        let mut from = bounds(source, &topic, Bound::Start).await?;
        let ends = bounds(source, &topic, Bound::Stable).await?;
        let (result, copies) = match context.describe_copy(name).await? {
            _ if is_replaced => ("would replace", true),
            _ if is_idle => ("stopped or promoted", false),
            None => ("would create", true),
            Some(copy) if linked.get(name).is_some_and(|linked| !linked.is_promoted) => {
                let copied = bounds(&context.target, &topic_of(&copy), Bound::End).await?;
                from.iter_mut().zip(copied).for_each(|(from, copied)| *from = copied.max(*from));
                ("would continue", true)
            }
            Some(_) => ("name taken", false),
        };
        let offsets = if copies { total_distance(&from, &ends) } else { 0 };
        report.add(name, result, offsets, ends);
    }
    Ok(report)
}
