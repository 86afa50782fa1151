//! Translates the committed offsets of the source's consumer groups, and commits them on the target.
//!
//! The state records these commits, because commit times do not show whether a group has moved: idle consumers repeat their
//! commits. After a crash between a commit and its entry, the target's offset may lag until the group's next commit on the
//! source.

use crate::{
    Activity::TranslateGroup,
    Side::{Source, Target},
    context::{Context, Failures, unix_time},
    error::{Interruption, OnSide as _},
    source::CONCURRENT_REQUESTS,
    state::State,
    translation::{GroupTopic, Proposal, Translation},
};
use cairn_client::{GroupError, GroupOffset};
use futures_util::{StreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::sleep;

/// Translates the offsets at each refresh, until a stop is requested.
pub(crate) async fn run(context: &Context) -> ! {
    let mut failures = Failures::of("translating group offsets");
    while context.unless_stopped(sleep(context.options.refresh_interval)).await.is_some() {
        match Box::pin(sync(context)).await {
            Ok(_) => failures.on_success(context),
            Err(error) => failures.on_failure(context, error.to_string()),
        }
    }
    std::future::pending().await
}

/// Translates the offsets of all selected groups once, and records each group that fails as a problem. Returns whether one of
/// those failures is transient.
pub(crate) async fn sync(context: &Context) -> Result<bool, Interruption> {
    if context.options.groups.is_none() {
        return Ok(false);
    }
    let _permit = context.translating.acquire().await;
    // The state must be older than the offsets. A newer one could belong to a topic that was recreated meanwhile.
    let Some(state) = &context.status.state() else { return Ok(false) };
    let time = unix_time();
    let listed = context.source.admin().list_groups().await.on(Source)?;
    let groups = listed.into_iter().filter(|group| context.options.selects_group(&group.name));
    let synced = stream::iter(groups)
        .map(|group| async move { (sync_group(context, state, &group.name).await, group.name) });
    let mut synced = synced.buffer_unordered(CONCURRENT_REQUESTS);
    let mut failed = BTreeSet::new();
    let mut is_transient = false;
    while let Some((result, group)) = synced.next().await {
        if let Err(error) = result {
            is_transient |= matches!(error, Interruption::Retry(_));
            context.on_problem(TranslateGroup, &group, error.to_string());
            failed.insert(group);
        }
    }
    context.resolve_problems(TranslateGroup, |group| failed.contains(group));
    if failed.is_empty() {
        context.status.on_groups_synced(time);
    }
    Ok(is_transient)
}

async fn sync_group(context: &Context, state: &State, group: &str) -> Result<(), Interruption> {
    let offsets = match context.source.admin().describe_group(group).await {
        Err(GroupError::Unknown { .. }) => return Ok(()),
        described => described.on(Source)?.offsets,
    };
    let mut topics: BTreeMap<String, Vec<(u32, Proposal)>> = BTreeMap::new();
    for committed in offsets {
        if let Some(proposal) = propose(state, &committed) {
            topics.entry(committed.topic).or_default().push((committed.partition, proposal));
        }
    }
    if topics.is_empty() {
        return Ok(());
    }
    let current = match context.target.admin().describe_group(group).await {
        Ok(described) if !described.members.is_empty() => return Ok(()),
        Err(GroupError::Unknown { .. }) => Vec::new(),
        described => described.on(Target)?.offsets,
    };
    // A commit is atomic, so each topic needs its own, or one rejected topic would stop the others.
    let commits = stream::iter(topics)
        .map(|(topic, proposals)| sync_topic(context, state, (group.to_owned(), topic), proposals, &current));
    let results: Vec<_> = commits.buffered(CONCURRENT_REQUESTS).collect().await;
    results.into_iter().collect()
}

fn propose(state: &State, committed: &GroupOffset) -> Option<Proposal> {
    let checkpoint = state.checkpoints.get(&(committed.topic.as_str().into(), committed.partition))?;
    let target = checkpoint.translate(committed.offset, committed.leader_epoch)?;
    Some(Proposal {
        translation: Translation { source: committed.offset, target },
        committed_ms: committed.committed_ms,
        is_shared: checkpoint.shared_from.is_some(),
        target_max: checkpoint.shared_from.unwrap_or(checkpoint.target_end),
    })
}

/// Commits a group's offsets in one topic. `current` has the group's offsets on the target.
async fn sync_topic(
    context: &Context,
    state: &State,
    key: GroupTopic,
    proposals: Vec<(u32, Proposal)>,
    current: &[GroupOffset],
) -> Result<(), Interruption> {
    let (group, topic) = &key;
    let copy = context.options.target_name(&key.1);
    // After a restore, the offset maps are invalid until the copier has checked the topic.
    let known = state.topics.get(topic).filter(|known| !known.is_dropped && known.clusters == state.clusters);
    let Some(known) = known else { return Ok(()) };
    // The offset maps do not apply to a recreated topic. The copier reports it and replaces them.
    if !context.routes_to(Source, topic, &known.source_id).await?
        || !context.routes_to(Target, &copy, &known.target_id).await?
    {
        return Ok(());
    }
    if context.require_clusters(&state.clusters).is_err() {
        return Ok(());
    }
    let current = current.iter().filter(|at| at.topic == copy);
    let current: BTreeMap<_, _> = current.map(|at| (at.partition, (at.offset, at.committed_ms))).collect();
    let previous = context.translations.lock().get(&key);
    let mut written = previous.clone();
    let mut commits = Vec::new();
    for (partition, proposal) in proposals {
        let current = current.get(&partition).copied();
        let target = proposal.translation.target;
        let replaces = proposal.should_replace(current, previous.get(&partition).copied());
        if replaces {
            commits.push((copy.clone(), partition, target));
        }
        if replaces || current.is_some_and(|(offset, _)| offset == target) {
            written.insert(partition, proposal.translation);
        }
    }
    if !commits.is_empty() {
        match context.target.admin().set_group_offsets(group, commits).await {
            Err(GroupError::NotEmpty { .. } | GroupError::OtherKind { .. }) => return Ok(()),
            result => result.on(Target)?,
        }
    }
    if written != previous {
        context.translations.lock().unstored.insert(key, written);
        context.translated.notify_one();
    }
    Ok(())
}
