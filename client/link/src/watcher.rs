//! At each refresh, selects the source's topics, prepares their copies, publishes their routes, and stores their lag.

use crate::{
    context::Context,
    copier::Routes,
    error::LinkError,
    event::Event,
    options::Options,
    report::offset_of,
    restored,
    route::{self, Route},
    source::{Bound, CONCURRENT_REQUESTS, Source, Topic, bounds},
    status::now_ms,
    unlinking::later_records,
};
use cairn_client::link::LinkedTopic;
use cairn_link_state::{Activity, Binding, Change, Entry, PartitionProgress, Phase, Progress};
use futures_util::{StreamExt as _, stream};
use std::{collections::BTreeMap, rc::Rc, time::Duration};
use tokio::{sync::watch, time::timeout};

/// A topic with a silent leader delays the others by at most this much.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);
/// An idle topic's progress is stored this often.
const IDLE_STORE_INTERVAL_MS: u64 = 30_000;

/// Tracks the time up to which one copy is complete. Does no I/O.
#[derive(Debug, Default)]
struct CatchUp {
    reached_ms: u64,
    /// The oldest sample that the copy has not reached: its time, and the source's ends.
    pending: Option<(u64, Vec<i64>)>,
}

impl CatchUp {
    /// Accounts for the source's ends at `time_ms`, and the copy's ends after that.
    fn on_sample(&mut self, time_ms: u64, partitions: &[PartitionProgress]) {
        let is_reached = |ends: &[i64]| ends.iter().zip(partitions).all(|(end, at)| at.position >= *end);
        if let Some((pending_ms, _)) = self.pending.take_if(|(_, ends)| is_reached(ends)) {
            self.reached_ms = pending_ms;
        }
        let ends: Vec<i64> = partitions.iter().map(|at| at.source_end).collect();
        if is_reached(&ends) {
            *self = Self { reached_ms: time_ms, pending: None };
        } else if self.pending.is_none() {
            self.pending = Some((time_ms, ends));
        }
    }
}

/// A topic that the link copies.
struct Followed {
    route: Route,
    /// The first failure to apply its settings or to look up its lag.
    result: Result<(), LinkError>,
    sample: Option<Vec<PartitionProgress>>,
}

pub(crate) struct Watcher<'a> {
    context: &'a Context,
    source: &'a dyn Source,
    options: &'a Options,
    routes: Routes,
    publish: watch::Sender<Routes>,
    /// By the copy's id.
    catch_ups: BTreeMap<String, CatchUp>,
}

/// Returns the topics that the options select or that the link has, and whether the options select each.
pub(crate) async fn selection(
    context: &Context,
    source: &dyn Source,
    options: &Options,
) -> Result<BTreeMap<String, bool>, LinkError> {
    let mut options = options.clone();
    if options.needs_stored_exclude() {
        options.exclude = context.excluded_pattern()?;
    }
    let listed = source.topic_names().await?;
    let mut names: BTreeMap<String, bool> =
        context.store.with(|state| state.bindings().map(|binding| (binding.topic.clone(), false)).collect());
    let selected = listed.into_iter().filter(|(name, is_internal)| {
        context.store.with(|state| options.selects_in(state, name, *is_internal))
    });
    names.extend(selected.map(|(name, _)| (name, true)));
    Ok(names)
}

impl<'a> Watcher<'a> {
    pub(crate) fn new(
        context: &'a Context,
        source: &'a dyn Source,
        options: &'a Options,
        publish: watch::Sender<Routes>,
    ) -> Self {
        Self { context, source, options, routes: Routes::new(), publish, catch_ups: BTreeMap::new() }
    }

    pub(crate) async fn refresh(&mut self) {
        let context = self.context;
        let result = Box::pin(self.check_topics()).await;
        context.status.record(Activity::Refresh, "", &result);
        // This also applies while the source is unreachable, as after a forced promotion.
        let follows =
            |id: &str| context.store.with(|state| state.follows_source(id) && state.stop(id).is_none());
        self.routes.retain(|_, route| follows(route.id()));
        context.status.update(|snapshot| snapshot.lag.retain(|topic, _| self.routes.contains_key(topic)));
        self.publish.send_replace(self.routes.clone());
    }

    async fn check_topics(&mut self) -> Result<(), LinkError> {
        let Self { context, source, options, .. } = *self;
        let time_ms = now_ms();
        context.load(source).await?;
        let selection = &selection(context, source, options).await?;
        let linked = &context.linked_topics().await?;
        let names: Vec<String> = selection.keys().cloned().collect();
        let described = source.describe(&names).await;
        let found = described.iter().flatten().flatten();
        source.load_routes(&Vec::from_iter(found.map(|topic| topic.name.clone()))).await;
        let copies = linked.values().filter(|copy| !copy.is_promoted);
        context.target.load_routes(&Vec::from_iter(copies.map(|copy| copy.name.clone()))).await;
        let checks =
            stream::iter(selection.iter().zip(described)).map(|((name, is_selected), topic)| async move {
                Box::pin(check_topic(context, source, name, topic?, *is_selected, linked.get(name))).await
            });
        let checks: Vec<_> = checks.buffered(CONCURRENT_REQUESTS).collect().await;
        let mut changes = Vec::new();
        let mut caught_up_ms = time_ms;
        for (name, checked) in names.iter().zip(checks) {
            let result = match checked {
                Ok(Some(followed)) => {
                    changes.extend(self.on_followed(followed.route, followed.sample, time_ms));
                    followed.result
                }
                // The copier continues with the last route.
                Err(error) if error.is_transient() => Err(error),
                other => {
                    self.routes.remove(name);
                    other.map(drop)
                }
            };
            let catch_up = context.binding(name).and_then(|binding| self.catch_ups.get(&binding.copy_id));
            // A deleted source has no record that a failover could lose.
            if self.routes.contains_key(name)
                || result.as_ref().is_err_and(|error| *error != route::source_deleted(name))
            {
                caught_up_ms = caught_up_ms.min(catch_up.map_or(0, |catch_up| catch_up.reached_ms));
            }
            context.status.record(Activity::CheckTopic, name, &result);
        }
        self.routes.retain(|name, _| selection.contains_key(name));
        for activity in [Activity::CheckTopic, Activity::SourceWritten] {
            // The problem without a name reports an omitted `--regex`.
            context.status.retain_problems(activity, |name| name.is_empty() || selection.contains_key(name));
        }
        context.status.update(|snapshot| snapshot.caught_up_ms = snapshot.caught_up_ms.max(caught_up_ms));
        context.store.write(changes).await
    }

    /// Returns the topic's progress, if it must be stored.
    fn on_followed(
        &mut self,
        route: Route,
        sample: Option<Vec<PartitionProgress>>,
        time_ms: u64,
    ) -> Option<Change> {
        let context = self.context;
        let name = route.name().to_owned();
        let id = route.id().to_owned();
        let partitions = route.source.partitions();
        let known = self.routes.insert(name.clone(), Rc::new(route));
        if known.is_none_or(|known| known.id() != id || known.source.partitions() != partitions) {
            context.status.report(Event::Copying { topic: name.clone(), partitions });
        }
        let partitions = sample?;
        let stored = context.store.with(|state| state.progress(&id).cloned()).unwrap_or_default();
        let catch_up = self.catch_ups.entry(id.clone()).or_default();
        catch_up.reached_ms = catch_up.reached_ms.max(stored.caught_up_ms);
        catch_up.on_sample(time_ms, &partitions);
        let lag = partitions.iter().map(|at| at.lag()).collect();
        context.status.update(|snapshot| drop(snapshot.lag.insert(name, lag)));
        let caught_up_ms = catch_up.reached_ms;
        let is_due = partitions != stored.partitions
            || caught_up_ms.saturating_sub(stored.caught_up_ms) >= IDLE_STORE_INTERVAL_MS;
        is_due.then(|| Change::set(&id, Entry::Progress(Progress { partitions, caught_up_ms })))
    }
}

/// Returns `None` for a topic that the link does not copy, and that needs no attention.
async fn check_topic(
    context: &Context,
    source: &dyn Source,
    name: &str,
    topic: Option<Topic>,
    is_selected: bool,
    linked: Option<&LinkedTopic>,
) -> Result<Option<Followed>, LinkError> {
    if let Some(binding) = context.binding(name) {
        Box::pin(restored::adjust(context, &binding, false)).await?;
        let is_unlinked =
            linked.is_some_and(|linked| linked.is_promoted && linked.topic_id == binding.copy_id);
        if is_unlinked || !context.store.with(|state| state.follows_source(&binding.copy_id)) {
            return Box::pin(check_promoted(context, source, &binding, topic.as_ref())).await.map(|()| None);
        }
        // Deleting a copy removes its topic from the link, unless the options select it again.
        if !is_selected && context.describe_copy(name).await?.is_none() {
            return context.forget(&binding).await.map(|()| None);
        }
    }
    context.status.set_problem(Activity::SourceWritten, name, None);
    let topic = topic.ok_or_else(|| route::source_deleted(name))?;
    let mut found = Box::pin(route::establish(context, source, topic, linked)).await?;
    let result = Box::pin(route::follow(context, &mut found)).await;
    let late = || {
        LinkError::unavailable(source.side(), format!("a leader of {name} or of its copy does not respond"))
    };
    let sample = timeout(SAMPLE_TIMEOUT, Box::pin(sample(context, source, &found.route))).await;
    let sample = sample.unwrap_or_else(|_| Err(late()));
    let result = result.and(sample.as_ref().map(drop).map_err(LinkError::clone));
    Ok(Some(Followed { route: found.route, result, sample: sample.ok() }))
}

/// Reports records that the source of a promoted topic has gained.
async fn check_promoted(
    context: &Context,
    source: &dyn Source,
    binding: &Binding,
    topic: Option<&Topic>,
) -> Result<(), LinkError> {
    if context.store.with(|state| state.follows_source(&binding.copy_id)) {
        // The state may be older than the promotion.
        context.store.refresh().await?;
    }
    let written = match context.cutover(binding) {
        Some(cutover) if cutover.phase == Phase::Promoted => {
            later_records(source, binding, &cutover, topic).await?
        }
        Some(cutover) if cutover.phase != Phase::Resumed => None,
        _ => {
            let reason = format!("{} was promoted by another command", binding.topic);
            return Err(LinkError::blocked(reason, "run `cairn link promote` for it, to record that"));
        }
    };
    context.status.set_problem(Activity::SourceWritten, &binding.topic, written);
    Ok(())
}

async fn sample(
    context: &Context,
    source: &dyn Source,
    route: &Route,
) -> Result<Vec<PartitionProgress>, LinkError> {
    // The copier stops at an open transaction, and a failover loses the acknowledged records after it too.
    let source_ends = bounds(source, &route.source, Bound::End).await?;
    let key = |partition| (route.name().to_owned(), partition);
    let position = |partition| context.positions.lock().get(&key(partition)).copied().unwrap_or(0);
    let imported: Vec<i64> = (0..route.source.partitions()).map(position).collect();
    let ends = bounds(&context.target, &route.copy, Bound::End).await?;
    let mut partitions = Vec::new();
    for (partition, source_end) in (0..).zip(source_ends) {
        let position = offset_of(&ends, partition);
        // The target has lost its tail. No import reveals that while the source is idle.
        if position < offset_of(&imported, partition) {
            context.positions.lock().remove(&key(partition));
        }
        partitions.push(PartitionProgress { position, source_end });
    }
    Ok(partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caught_up_time_advances_only_when_a_sample_is_reached() {
        let mut catch_up = CatchUp::default();
        let samples = [(1, 0, 10), (2, 5, 20), (3, 15, 30), (4, 25, 40), (5, 30, 50), (6, 60, 60)];
        let times = samples.map(|(time_ms, position, source_end)| {
            catch_up.on_sample(time_ms, &[PartitionProgress { position, source_end }]);
            catch_up.reached_ms
        });
        assert_eq!(times, [0, 0, 1, 1, 3, 6]);
    }
}
