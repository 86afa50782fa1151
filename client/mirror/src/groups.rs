//! Translates the committed offsets of the source's consumer groups, and commits them on the target.

use crate::{
    Side::{Source, Target},
    context::{Context, Failures, unix_time},
    error::{Interruption, OnSide as _},
    source::CONCURRENT_REQUESTS,
    state::{Checkpoints, PartitionKey},
};
use cairn_client::{GroupError, GroupOffset};
use futures_util::{StreamExt as _, stream};
use std::{collections::BTreeMap, convert::Infallible};
use tokio::time::sleep;

/// The offsets that this process last committed, by group.
pub(crate) type Written = BTreeMap<String, GroupWritten>;
type GroupWritten = BTreeMap<PartitionKey, Translation>;

/// A group's offset on the source, and its translation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Translation {
    source: i64,
    target: i64,
}

/// Translates the offsets at each refresh.
pub(crate) async fn run(context: &Context) -> Infallible {
    let (mut failures, mut written) = (Failures::of("translating group offsets"), Written::new());
    loop {
        sleep(context.options.refresh_interval).await;
        match sync(context, &mut written).await {
            Ok(()) => failures.on_success(context),
            Err(error) => failures.on_failure(context, error.to_string()),
        }
    }
}

/// Translates the offsets of all selected groups once. One group's failure does not affect the others.
pub(crate) async fn sync(context: &Context, written: &mut Written) -> Result<(), Interruption> {
    let Some(pattern) = &context.options.groups else { return Ok(()) };
    // The checkpoints must be older than the offsets. Newer ones could belong to a topic that was recreated meanwhile.
    let Some(checkpoints) = &context.status.checkpoints() else { return Ok(()) };
    let time = unix_time();
    let listed = context.source.admin().list_groups().await.on(Source)?;
    let mut previous = std::mem::take(written);
    let groups = listed.into_iter().filter(|group| pattern.is_match(&group.name));
    let synced = stream::iter(groups).map(|group| {
        let mut written = previous.remove(&group.name).unwrap_or_default();
        async move {
            let result = sync_group(context, checkpoints, &group.name, &mut written).await;
            (group.name, written, result)
        }
    });
    let (mut synced, mut result) = (synced.buffer_unordered(CONCURRENT_REQUESTS), Ok(()));
    while let Some((group, group_written, group_result)) = synced.next().await {
        written.insert(group, group_written);
        result = result.and(group_result);
    }
    result.inspect(|()| context.status.on_groups_synced(time))
}

async fn sync_group(
    context: &Context,
    checkpoints: &Checkpoints,
    group: &str,
    written: &mut GroupWritten,
) -> Result<(), Interruption> {
    let offsets = match context.source.admin().describe_group(group).await {
        Err(GroupError::Unknown { .. }) => return Ok(()),
        described => described.on(Source)?.offsets,
    };
    let translate = |committed: GroupOffset| {
        let key: PartitionKey = (committed.topic.as_str().into(), committed.partition);
        let checkpoint = checkpoints.get(&key)?;
        let target = checkpoint.translate(committed.offset, committed.leader_epoch)?;
        let translation = Translation { source: committed.offset, target };
        Some((
            key,
            Proposal {
                translation,
                committed_ms: committed.committed_ms,
                is_shared: checkpoint.shared_from.is_some(),
            },
        ))
    };
    let mut proposals: Vec<(PartitionKey, Proposal)> = offsets.into_iter().filter_map(translate).collect();
    if proposals.is_empty() {
        return Ok(());
    }
    let admin = context.target.admin();
    let current = match admin.describe_group(group).await {
        Ok(described) if !described.members.is_empty() => return Ok(()),
        Err(GroupError::Unknown { .. }) => Vec::new(),
        described => described.on(Target)?.offsets,
    };
    let current: BTreeMap<_, _> =
        current.into_iter().map(|at| ((at.topic, at.partition), (at.offset, at.committed_ms))).collect();
    let on_target = |(topic, partition): &PartitionKey| (context.options.target_name(topic), *partition);
    proposals.retain(|(key, proposal)| {
        proposal.should_replace(current.get(&on_target(key)).copied(), written.get(key).copied())
    });
    if proposals.is_empty() {
        return Ok(());
    }
    let entries = proposals.iter().map(|(key, proposal)| (on_target(key), proposal.translation.target));
    match admin.set_group_offsets(group, entries.map(|((topic, partition), at)| (topic, partition, at))).await
    {
        Err(GroupError::NotEmpty { .. } | GroupError::OtherKind { .. }) => return Ok(()),
        result => result.on(Target)?,
    }
    written.extend(proposals.into_iter().map(|(key, proposal)| (key, proposal.translation)));
    Ok(())
}

/// An offset that the mirror could commit on the target.
#[derive(Clone, Copy, Debug)]
struct Proposal {
    translation: Translation,
    /// When the group committed on the source.
    committed_ms: i64,
    /// Whether the target partition has other producers, which limits the translation.
    is_shared: bool,
}

impl Proposal {
    /// Decides whether to replace the target's offset, given with its commit time. `written` is what this process last
    /// committed there.
    fn should_replace(&self, current: Option<(i64, i64)>, written: Option<Translation>) -> bool {
        let Some((current, current_ms)) = current else { return true };
        let Translation { source, target } = self.translation;
        let is_newer = self.committed_ms > current_ms;
        match written {
            _ if target == current || (target < current && self.is_shared) => false,
            // The target's offset is the mirror's own, so it follows the source, also when an operator rewinds the group.
            Some(written) if written.target == current => target > current || source < written.source,
            // The group has run on the target since. Its progress there stays unless it has moved on the source later.
            Some(written) => source != written.source && is_newer,
            None => target > current || is_newer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The group committed `source` at time 10, and that translates to `target`.
    fn proposal(source: i64, target: i64) -> Proposal {
        Proposal { translation: Translation { source, target }, committed_ms: 10, is_shared: false }
    }

    const WRITTEN: Option<Translation> = Some(Translation { source: 50, target: 55 });

    #[test]
    fn own_offset_follows_the_source_in_both_directions() {
        assert!(proposal(50, 55).should_replace(None, WRITTEN), "the offset has expired on the target");
        assert!(proposal(60, 66).should_replace(Some((55, 20)), WRITTEN));
        assert!(proposal(40, 44).should_replace(Some((55, 20)), WRITTEN));
        assert!(!proposal(50, 52).should_replace(Some((55, 20)), WRITTEN), "only the map got coarser");
    }

    #[test]
    fn offset_that_the_group_committed_on_the_target_stays() {
        for current in [30, 90] {
            assert!(!proposal(50, 55).should_replace(Some((current, 20)), WRITTEN));
        }
        assert!(!proposal(50, 55).should_replace(Some((90, 20)), None), "after a restart of the mirror");
        assert!(proposal(50, 55).should_replace(Some((90, 5)), None), "the source's commit is newer");
    }

    #[test]
    fn offset_in_a_shared_partition_never_moves_back() {
        assert!(!Proposal { is_shared: true, ..proposal(50, 0) }.should_replace(Some((90, 5)), None));
    }
}
