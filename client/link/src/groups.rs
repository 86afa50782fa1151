//! Copies the committed offsets of the source's groups, and finds the groups that use a topic.

use crate::{
    context::{Context, PartitionKey},
    error::{LinkError, OnSide as _},
    options::selects_group,
    source::{CONCURRENT_REQUESTS, Source},
    status::now_ms,
};
use cairn_client::GroupError;
use cairn_link_state::{Activity, Change, Committed, Entry, GroupSeen, OffsetSteps, Phase, SeenOffset};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use regex_lite::Regex;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::timeout;

/// A running link commits offsets only for this long after it has read them. A promotion waits until the source's offsets have
/// been unchanged for this long, so that no older value arrives after its own.
pub(crate) const OFFSETS_AGE_MAX: Duration = Duration::from_secs(2);

/// The ends of the partitions whose offsets may be copied.
pub(crate) type Ends = BTreeMap<PartitionKey, i64>;

/// How one group uses some topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) offsets: Vec<Committed>,
    /// The topics that its members read, or may read.
    pub(crate) read: BTreeSet<String>,
}

/// The result of copying one group's offsets.
#[derive(Debug, Default)]
pub(crate) struct Copied {
    /// To be stored.
    pub(crate) changes: Vec<Change>,
    /// Whether the group has members on the target, and so lacks an update.
    pub(crate) is_in_use: bool,
    /// Whether the group keeps an offset on the target that is higher than the source's.
    pub(crate) is_ahead: bool,
}

/// Commits a group's source offsets on the target, in the partitions of `ends`.
pub(crate) async fn copy(
    context: &Context,
    group: &str,
    offsets: &[Committed],
    ends: &Ends,
) -> Result<Copied, LinkError> {
    let mut by_topic: BTreeMap<&str, Vec<(&Committed, i64)>> = BTreeMap::new();
    for committed in offsets {
        if let Some(end) = ends.get(&(committed.topic.clone(), committed.partition)) {
            by_topic.entry(&committed.topic).or_default().push((committed, *end));
        }
    }
    let mut copied = Copied::default();
    if by_topic.is_empty() {
        return Ok(copied);
    }
    let current = context.target.group_offsets(group, false).await?;
    let current: BTreeMap<(&str, u32), &Committed> =
        current.iter().map(|at| ((at.topic.as_str(), at.partition), at)).collect();
    let mut commits = Vec::new();
    let mut intents = Vec::new();
    for (topic, offsets) in by_topic {
        let Some(id) = context.binding(topic).map(|binding| binding.copy_id) else { continue };
        if !context.store.with(|state| state.follows_source(&id) && state.stop(&id).is_none()) {
            continue;
        }
        let stored = context.store.with(|state| state.group(&id, group).map(|seen| seen.offsets.clone()));
        let mut before: BTreeMap<u32, SeenOffset> =
            stored.into_iter().flatten().map(|seen| (seen.partition, seen)).collect();
        let mut after = before.clone();
        for (committed, end) in offsets {
            let partition = committed.partition;
            let own = current.get(&(topic, partition)).copied();
            let steps = OffsetSteps::decide(committed, own, before.get(&partition).copied(), end, now_ms());
            before.insert(partition, steps.before);
            after.insert(partition, steps.after);
            match steps.commit {
                Some(offset) => {
                    commits.push((topic.to_owned(), partition, offset, committed.metadata.clone()))
                }
                None => copied.is_ahead |= own.is_some_and(|own| own.offset > committed.offset),
            }
        }
        let change = |seen: BTreeMap<u32, SeenOffset>| {
            let seen = GroupSeen { group: group.to_owned(), offsets: seen.into_values().collect() };
            Change::set(&id, Entry::Group(seen))
        };
        if after != before {
            copied.changes.push(change(after));
        }
        let intent = change(before);
        if !context.store.with(|state| state.has(&intent)) {
            intents.push(intent);
        }
    }
    context.store.write(intents).await?;
    if !commits.is_empty() {
        match Box::pin(context.target.client.admin().set_group_offsets_with_metadata(group, commits)).await {
            Err(GroupError::NotEmpty { .. } | GroupError::OtherKind { .. }) => copied.is_in_use = true,
            committed => committed.on(context.target.side)?,
        }
    }
    Ok(copied)
}

/// Like [`copy`], for a running link. Its `ends` can be older than those of a promotion, so an offset that they cap could
/// overwrite the promotion's final one.
async fn follow(
    context: &Context,
    group: &str,
    mut offsets: Vec<Committed>,
    ends: &Ends,
) -> Result<Copied, LinkError> {
    let is_capped =
        |at: &Committed| ends.get(&(at.topic.clone(), at.partition)).is_some_and(|end| at.offset > *end);
    if offsets.iter().any(is_capped) {
        context.store.refresh().await?;
        let is_promoting = |topic: &str| {
            let cutover = context.binding(topic).and_then(|binding| context.cutover(&binding));
            cutover.is_some_and(|cutover| cutover.phase == Phase::Promoting)
        };
        offsets.retain(|at| !(is_capped(at) && is_promoting(&at.topic)));
    }
    copy(context, group, &offsets, ends).await
}

/// Copies the offsets of all selected groups once, and records each group that fails as a problem.
pub(crate) async fn sync(context: &Context, source: &dyn Source, pattern: &Regex) -> Result<(), LinkError> {
    let time_ms = now_ms();
    // The source's address may lead to another cluster by now.
    context.load(source).await?;
    let mut groups: BTreeSet<String> = source.groups().await?.into_iter().collect();
    groups.retain(|group| selects_group(Some(pattern), group));
    let ends = &context.positions.lock().clone();
    let copies = stream::iter(&groups).map(|group| async move {
        let copied = async {
            let offsets = source.group_offsets(group, false).await?;
            let late = || {
                LinkError::unavailable(
                    context.target.side,
                    format!("the commit took more than {OFFSETS_AGE_MAX:?}"),
                )
            };
            let copied = timeout(OFFSETS_AGE_MAX, Box::pin(follow(context, group, offsets, ends))).await;
            copied.unwrap_or_else(|_| Err(late()))
        };
        let copied = copied.await;
        context.status.record(Activity::CopyGroup, group, &copied);
        copied.ok()
    });
    let copies: Vec<Option<Copied>> = copies.buffer_unordered(CONCURRENT_REQUESTS).collect().await;
    context.status.retain_problems(Activity::CopyGroup, |group| group.is_empty() || groups.contains(group));
    if copies.iter().all(Option::is_some) {
        context.status.update(|snapshot| snapshot.groups_synced_ms = time_ms);
    }
    let mut changes: Vec<Change> = copies.into_iter().flatten().flat_map(|copied| copied.changes).collect();
    context.store.with(|state| {
        for id in state.bindings().map(|binding| &binding.copy_id) {
            let gone = state.groups(id).filter(|seen| !groups.contains(&seen.group));
            changes.extend(gone.map(|seen| Change::remove(id, &Entry::Group(seen.clone()))));
        }
    });
    context.store.write(changes).await
}

/// Returns the wanted groups that have offsets in one of `topics`, or members that read one. With `is_final`, it fails while an
/// open transaction has offsets of a group without such members.
pub(crate) async fn usage(
    cluster: &dyn Source,
    topics: &BTreeSet<String>,
    is_final: bool,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<BTreeMap<String, Usage>, LinkError> {
    let groups = cluster.groups().await?.into_iter().filter(|group| is_wanted(group));
    let usages = stream::iter(groups).map(|group| async move {
        // Members commit before they leave, so the offsets come second.
        let members = cluster.members(&group).await?;
        let mut offsets = cluster.group_offsets(&group, false).await?;
        offsets.retain(|at| topics.contains(&at.topic));
        let mut read: BTreeSet<String> = members.topics.intersection(topics).cloned().collect();
        if members.has_unknown {
            read.extend(offsets.iter().map(|at| at.topic.clone()));
        }
        if is_final && read.is_empty() && !offsets.is_empty() {
            offsets = cluster.group_offsets(&group, true).await?;
            offsets.retain(|at| topics.contains(&at.topic));
        }
        Ok::<_, LinkError>((group, Usage { offsets, read }))
    });
    let mut usages: BTreeMap<String, Usage> =
        usages.buffer_unordered(CONCURRENT_REQUESTS).try_collect().await?;
    usages.retain(|_, usage| *usage != Usage::default());
    Ok(usages)
}

/// Describes each group whose members read one of the topics. `place` names their cluster.
pub(crate) fn readers(usages: &BTreeMap<String, Usage>, place: &str) -> Vec<String> {
    let describe = |(group, usage): (&String, &Usage)| {
        usage.read.first().map(|topic| format!("group {group} has members that read {topic} on {place}"))
    };
    usages.iter().filter_map(describe).collect()
}
