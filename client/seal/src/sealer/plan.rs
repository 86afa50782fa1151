//! Decides which partitions need a new tree, and which settings deserve a warning. Does no I/O.

use crate::Cause;
use cairn_client::ConfigEntry;

/// The shortest compaction lag that leaves the sealer time for an outage.
const COMPACTION_LAG_MS_MIN: u64 = 3_600_000;

/// What the sealer knows of a partition before it reads it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts<'a> {
    pub(super) topic_id: &'a str,
    /// `None` while the partition has no leader.
    pub(super) log_start: Option<i64>,
    /// The group's committed offset when the session began.
    pub(super) committed: Option<i64>,
    /// The topic id and end offset of the partition's latest tree.
    pub(super) tree: Option<(&'a str, i64)>,
}

/// Returns the cause and the first offset of the tree that the sealer must start now, if any.
///
/// The sealer commits an offset only after it has published the checkpoint. A committed offset after the tree's end therefore shows
/// that the tree has checkpoints which this directory lacks. The log may have changed since, so other leaves could fork the tree.
pub(super) fn new_tree(facts: Facts<'_>) -> Option<(Cause, i64)> {
    match facts.tree {
        None => Some((Cause::First, facts.log_start?)),
        Some((topic_id, _)) if topic_id != facts.topic_id => Some((Cause::Recreated, facts.log_start?)),
        Some((_, end)) => (facts.committed? > end).then_some((Cause::Restored, end)),
    }
}

/// Explains the topic's settings under which records can disappear before or after sealing.
pub(super) fn warnings(configs: &[ConfigEntry]) -> Vec<String> {
    let value = |name: &str| configs.iter().find(|entry| entry.name == name).map_or("", |entry| &entry.value);
    let mut warnings = Vec::new();
    if value("durability") == "async" {
        warnings.push(
            "the topic has durability=async, so a power failure can remove sealed records, and `cairn seal verify` then fails"
                .to_owned(),
        );
    }
    if value("cleanup.policy").contains("compact")
        && value("min.compaction.lag.ms").parse().unwrap_or(0) < COMPACTION_LAG_MS_MIN
    {
        warnings.push(format!(
            "compaction can remove records before they are sealed: set the topic's min.compaction.lag.ms to \
             {COMPACTION_LAG_MS_MIN} or more"
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_continues_only_for_its_topic_and_if_the_group_is_not_ahead() {
        let facts = Facts { topic_id: "a", log_start: Some(5), committed: Some(9), tree: Some(("a", 9)) };
        assert_eq!(new_tree(facts), None);
        assert_eq!(new_tree(Facts { committed: None, ..facts }), None);
        assert_eq!(
            new_tree(Facts { committed: Some(10), log_start: None, ..facts }),
            Some((Cause::Restored, 9))
        );
        assert_eq!(new_tree(Facts { topic_id: "b", ..facts }), Some((Cause::Recreated, 5)));
        assert_eq!(new_tree(Facts { tree: None, ..facts }), Some((Cause::First, 5)));
        assert_eq!(new_tree(Facts { tree: None, log_start: None, ..facts }), None);
    }
}
