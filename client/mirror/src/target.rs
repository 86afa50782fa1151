//! Creates and alters the target's topics, and inspects target offsets that the mirror did not write.

use crate::{
    Event, Loss, LossCause, MirrorError,
    Side::{Source, Target},
    checkpoint::Checkpoint,
    context::{Context, READ_TIMEOUT},
    entry::TopicState,
    error::{Interruption, OnSide as _},
    options::SCHEMAS_TOPIC,
    origin::Route,
    restored, settings,
    source::{CONCURRENT_REQUESTS, SourceTopic, TopicFailures},
    state::{Changes, State},
};
use cairn_client::{Consumer, NewTopic, OffsetAt, StartAt, TopicAlteration, TopicDescription};
use futures_util::{StreamExt as _, stream};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};
use tokio::time::timeout;

/// The route of each source topic that is being copied.
pub(crate) type Routes = BTreeMap<Arc<str>, Route>;

/// Prepares the target for these topics. Returns their routes, the changes to commit before copying, and the topics that failed.
pub(crate) async fn reconcile(
    context: &Context,
    state: &State,
    topics: Vec<&SourceTopic>,
) -> Result<(Routes, Changes, TopicFailures), Interruption> {
    let listed = context.target.admin().list_topics().await.on(Target)?;
    let existing: &BTreeSet<String> = &listed.into_iter().map(|topic| topic.name).collect();
    let mut copied = Vec::new();
    let mut skipped = BTreeSet::new();
    for topic in topics {
        let Some(original) = context.options.returned_copy_of(&topic.name, |name| existing.contains(name))
        else {
            copied.push(topic);
            continue;
        };
        if !context.is_skipped(&topic.name) {
            context
                .report(Event::TopicSkipped { topic: topic.name.to_string(), copy_of: original.to_owned() });
        }
        skipped.insert(Arc::clone(&topic.name));
    }
    *context.skipped.lock() = skipped;
    let mut failures = create_missing(context, &copied, existing).await;
    copied.retain(|topic| !failures.contains_key(&topic.name));
    let names = Vec::from_iter(copied.iter().map(|topic| context.options.target_name(&topic.name)));
    context.target.admin().load_routes(&names).await;
    let prepared = stream::iter(copied).map(|topic| async move {
        let prepared = async {
            let route = prepare(context, topic, state.topics.get(&*topic.name)).await?;
            let mut corrections = Box::pin(restored::correct(context, state, topic, &route)).await?;
            Box::pin(restored::truncated::correct(context, state, topic, &route, &mut corrections)).await?;
            Ok::<_, Interruption>((route, corrections))
        };
        (topic, prepared.await)
    });
    let mut prepared = prepared.buffered(CONCURRENT_REQUESTS);
    let mut routes = Routes::new();
    let mut changes = Changes::default();
    while let Some((topic, route)) = prepared.next().await {
        match route {
            Ok((route, corrections)) => {
                record_topic(state, topic, &route.target_id, &mut changes);
                changes.checkpoints.extend(corrections.checkpoints);
                changes.losses.extend(corrections.losses);
                routes.insert(Arc::clone(&topic.name), route);
            }
            Err(error) => drop(failures.insert(Arc::clone(&topic.name), error)),
        }
    }
    for (topic, route) in &routes {
        if let Err(error) = Box::pin(check_positions(context, state, topic, route, &mut changes)).await {
            failures.insert(Arc::clone(topic), error);
        }
    }
    routes.retain(|topic, _| !failures.contains_key(topic));
    changes.losses = changes.losses.into_iter().map(|loss| context.accept(loss)).collect::<Result<_, _>>()?;
    Ok((routes, changes, failures))
}

/// After an election with a possible loss in the state partition, adds a loss for each partition whose copy has records after
/// its checkpoint. Checks each partition once, because such records may also be those of another producer.
async fn check_positions(
    context: &Context,
    state: &State,
    topic: &Arc<str>,
    route: &Route,
    changes: &mut Changes,
) -> Result<(), Interruption> {
    let admin = context.target.admin();
    let copy = &*route.target_topic;
    for partition in 0..route.partitions {
        let key = (Arc::clone(topic), partition);
        if state.checkpoints.get(&key).map_or(0, |known| known.checked_loss_events) == state.loss_events {
            continue;
        }
        let ends = admin.list_offsets(copy, &[partition], OffsetAt::Latest).await.on(Target)?;
        let end = ends.first().and_then(|found| found.offset).unwrap_or(0);
        let checkpoint = changes.checkpoint(state, &key);
        let is_outdated = has_records(context, copy, partition, checkpoint.target_end..end).await?;
        checkpoint.checked_loss_events = state.loss_events;
        if is_outdated {
            let cause = LossCause::StateLost;
            let from = checkpoint.position;
            changes.losses.push(Loss { topic: topic.to_string(), partition, cause, from, to: None });
        }
    }
    Ok(())
}

/// Fails if the end offsets of this consumer of the target may be those of a deposed leader.
pub(crate) fn require_proved_end(consumer: &Consumer) -> Result<(), Interruption> {
    if consumer.started_without_quorum() {
        return Err(Interruption::Retry(
            "target: the brokers have no quorum; run `cairn cluster status`".to_owned(),
        ));
    }
    Ok(())
}

/// Creates the copies that the target lacks. Returns the topics that failed.
async fn create_missing(
    context: &Context,
    topics: &[&SourceTopic],
    existing: &BTreeSet<String>,
) -> TopicFailures {
    let mut sources = Vec::new();
    let mut copies = Vec::new();
    for topic in topics {
        let name = context.options.target_name(&topic.name);
        if !existing.contains(&name) {
            let new = NewTopic::named(name).partitions(topic.partitions);
            let settings = settings::initial(&topic.settings, &context.options.settings).into_iter();
            copies.push(settings.fold(new, |new, (key, value)| new.config(key, value)));
            sources.push(Arc::clone(&topic.name));
        }
    }
    let results = context.target.admin().create_topics(copies).await;
    sources
        .into_iter()
        .zip(results)
        .filter_map(|(name, result)| Some((name, result.on(Target).err()?)))
        .collect()
}

/// Checks and alters one target topic.
async fn prepare(
    context: &Context,
    topic: &SourceTopic,
    known: Option<&TopicState>,
) -> Result<Route, Interruption> {
    let admin = context.target.admin();
    let options = &context.options;
    let name = options.target_name(&topic.name);
    let mut target = admin.describe_topic(&name).await.on(Target)?;
    if target.summary.internal && name == SCHEMAS_TOPIC {
        let reason = format!(
            "the cluster has its own schema registry: omit {name}, and register the source's schemas in IMPORT mode"
        );
        return Err(MirrorError::Rejected { side: Target, reason }.into());
    }
    check_writable(&target, topic.partitions)?;
    if let Some(known) = known {
        Box::pin(confirm_recreation(context, known, topic, &target)).await?;
    }
    // A topic that the mirror has not seen before keeps its settings: the source's retention could delete its records.
    let known = known.filter(|known| known.target_id == target.summary.topic_id);
    let previous = known.map_or(&topic.settings, |known| &known.settings);
    let settings = settings::changes(previous, &topic.settings, &options.settings, &target.configs);
    if target.summary.partitions < topic.partitions {
        admin.alter_topic(TopicAlteration::of(&name).partitions(topic.partitions)).await.on(Target)?;
    }
    if !settings.is_empty() {
        change_settings(context, &topic.name, settings).await?;
        target = admin.describe_topic(&name).await.on(Target)?;
    }
    let route = Route::new(topic, &target, options.origin_header);
    check_id(context, &topic.name, &route).await?;
    Ok(route)
}

/// Fails if a topic id differs from the stored one only because a broker is out of date.
async fn confirm_recreation(
    context: &Context,
    known: &TopicState,
    source: &SourceTopic,
    target: &TopicDescription,
) -> Result<(), Interruption> {
    for (side, name, id, known_id) in [
        (Source, &*source.name, &source.id, &known.source_id),
        (Target, &*target.summary.name, &target.summary.topic_id, &known.target_id),
    ] {
        if id != known_id {
            context.require_current_routes(side, name).await?;
            if !context.routes_to(side, name, id).await? {
                return Err(Interruption::Retry(format!("{side}: {name} has just been recreated")));
            }
        }
    }
    Ok(())
}

/// Fails if the copy of `topic` has been deleted. The producer would continue in a new topic with the same name.
pub(crate) async fn check_id(context: &Context, topic: &str, route: &Route) -> Result<(), Interruption> {
    match context.routes_to(Target, &route.target_topic, &route.target_id).await {
        Ok(true) => Ok(()),
        Ok(false) => {
            Err(Interruption::Retry(format!("target: {} was deleted", route.target_topic)).in_topic(topic))
        }
        Err(error) => Err(error.in_topic(topic)),
    }
}

/// Fails if a write to one of the first `partitions` would wait, and thereby block the other topics of its transaction.
pub(crate) fn check_writable(target: &TopicDescription, partitions: u32) -> Result<(), Interruption> {
    let minimum: usize = settings::value(&target.configs, "min.insync.replicas").unwrap_or(1);
    for partition in target.partitions.iter().filter(|found| found.partition < partitions) {
        let replicas = partition.replicas.len().saturating_sub(partition.adding.len());
        let problem = match partition.leader {
            None => "has no leader",
            Some(_) if partition.isr.len() < minimum.min(replicas) => "has too few in-sync replicas",
            Some(_) => continue,
        };
        let topic = &target.summary.name;
        let partition = partition.partition;
        return Err(Interruption::Retry(format!("target: {topic}/{partition} {problem}")));
    }
    Ok(())
}

/// Changes settings of a source topic's copy, and reports that.
pub(crate) async fn change_settings(
    context: &Context,
    topic: &str,
    settings: BTreeMap<String, Option<String>>,
) -> Result<(), Interruption> {
    let mut alteration = TopicAlteration::of(context.options.target_name(topic));
    for (key, value) in &settings {
        alteration = match value {
            Some(value) => alteration.config(key, value),
            None => alteration.reset_config(key),
        };
    }
    // The copy follows what its source deletes. An override is no consent, because it may be a typing error.
    let is_overridden = settings.keys().any(|key| context.options.settings.contains_key(key));
    let change = cairn_client::SettingsChange::topic(alteration).allow_data_loss(!is_overridden);
    let admin = context.target.admin();
    let changed = Box::pin(admin.change_settings(change.clone())).await;
    if let Err(error) = &changed
        && let Some(reason) = Box::pin(settings::explain_rejected_override(&admin, change, error)).await
    {
        return Err(MirrorError::Rejected { side: Target, reason }.into());
    }
    changed.on(Target)?;
    context.report(Event::SettingsChanged { topic: topic.to_owned(), settings });
    Ok(())
}

/// Adds a topic's current state to `changes`. If either side was created again, the copy restarts at offset 0.
fn record_topic(state: &State, topic: &SourceTopic, target_id: &str, changes: &mut Changes) {
    let current = TopicState {
        source_id: topic.id.clone(),
        target_id: target_id.to_owned(),
        partitions: topic.partitions,
        settings: topic.settings.clone(),
        is_dropped: false,
        clusters: state.clusters.clone(),
    };
    let known = state.topics.get(&*topic.name);
    for partition in 0..known.map_or(0, |known| known.partitions) {
        let key = (Arc::clone(&topic.name), partition);
        let position = state.position(&key);
        let loss = |cause, from, to| Loss { topic: topic.name.to_string(), partition, cause, from, to };
        if known.is_some_and(|known| known.source_id != current.source_id) {
            changes.losses.push(loss(LossCause::SourceRecreated, position, None));
            changes.checkpoint(state, &key).rewind_to(0);
        }
        if known.is_some_and(|known| known.target_id != current.target_id) && position > 0 {
            changes.losses.push(loss(LossCause::TargetRecreated, 0, Some(position)));
        }
        if known.is_some_and(|known| known.target_id != current.target_id) {
            changes.checkpoints.insert(key, Checkpoint::restarted());
        }
    }
    if known != Some(&current) {
        changes.topics.insert(topic.name.to_string(), current);
    }
}

/// Returns whether these offsets of a target partition hold a committed record or an open transaction. If not, they
/// hold only markers and aborted records, as an interrupted transaction of the mirror leaves them.
pub(crate) async fn has_records(
    context: &Context,
    topic: &str,
    partition: u32,
    offsets: Range<i64>,
) -> Result<bool, Interruption> {
    let earliest =
        context.target.admin().list_offsets(topic, &[partition], OffsetAt::Earliest).await.on(Target)?;
    let start = offsets.start.max(earliest.first().and_then(|found| found.offset).unwrap_or(0));
    if start >= offsets.end {
        return Ok(false);
    }
    let consumer = context.target.consumer().assign(topic, [partition]).from(StartAt::Offset(start));
    let mut consumer = consumer.buffer_bytes(1).build().await.on(Target)?;
    require_proved_end(&consumer)?;
    if consumer.end_offset(topic, partition) < Some(offsets.end) {
        return Ok(true);
    }
    while consumer.position(topic, partition) < Some(offsets.end) {
        let Ok(Some(run)) = timeout(READ_TIMEOUT, consumer.next_batch()).await else {
            return Err(Interruption::Retry(format!("target: timed out reading {topic}/{partition}")));
        };
        // Corrupt offsets may hold anything.
        if run.map_or(true, |mut run| run.next().is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}
