//! Finds the groups whose offsets cannot move: a cluster rejects a commit for a group that has members there, whatever they read.

use crate::{
    error::LinkError,
    groups::Usage,
    source::{CONCURRENT_REQUESTS, Members, Source},
    status::now_ms,
};
use cairn_link_state::{Committed, OffsetSteps, SeenOffset};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::BTreeMap;

/// Fails if one of the moving groups needs a commit on `destination`, and has members there or the user may not commit. `seen`
/// returns what the link has stored about an offset of a group.
pub(crate) async fn check(
    destination: &dyn Source,
    usages: &BTreeMap<String, Usage>,
    seen: impl Fn(&str, &Committed) -> Option<SeenOffset>,
) -> Result<(), LinkError> {
    let seen = &seen;
    let lookups = stream::iter(usages).map(|(group, usage)| async move {
        let members = destination.members(group).await?;
        let current = destination.group_offsets(group, false).await?;
        let current: BTreeMap<_, _> =
            current.iter().map(|at| ((at.topic.as_str(), at.partition), at)).collect();
        let needs_commit = |at: &Committed| {
            let own = current.get(&(at.topic.as_str(), at.partition)).copied();
            OffsetSteps::decide(at, own, seen(group, at), i64::MAX, now_ms()).commit.is_some()
        };
        // Members that have not moved yet commit once more when they leave.
        let commits = !usage.read.is_subset(&members.topics) || usage.offsets.iter().any(needs_commit);
        if !commits {
            return Ok(None);
        }
        if let Some(topic) = usage.offsets.first().map(|at| &at.topic).or_else(|| usage.read.first()) {
            destination.check_commit(group, topic).await?;
        }
        Ok::<_, LinkError>((members != Members::default()).then_some(group.as_str()))
    });
    let found: Vec<Option<&str>> = lookups.buffered(CONCURRENT_REQUESTS).try_collect().await?;
    reject(destination, &found.into_iter().flatten().collect::<Vec<_>>())
}

/// Fails unless `groups` is empty.
pub(crate) fn reject(destination: &dyn Source, groups: &[&str]) -> Result<(), LinkError> {
    if groups.is_empty() {
        return Ok(());
    }
    let side = destination.side();
    let reason = format!(
        "these groups have members on the {side}, so their offsets cannot move there: {}",
        groups.join(", ")
    );
    Err(LinkError::blocked(reason, "stop those members, and repeat the command"))
}
