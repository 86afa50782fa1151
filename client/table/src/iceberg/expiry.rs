//! Selects the snapshots that a commit expires. Does no I/O.
//!
//! The rules are Iceberg's, and apply to the snapshots of every engine, so a branch only ever loses its oldest ancestors. A gap
//! would destroy rows: Iceberg Java before 1.10 takes a snapshot before the gap for one that was rolled back, and deletes the data
//! files that it added.
//!
//! An old tag or branch makes a gap unavoidable. That library is safe while the table has a second reference, so workers add a tag
//! of their own to a table that has one. They never remove it: the library counts the references after its commit, but deletes by
//! the history from before it, so a gap stays dangerous for an unknown time after it has gone.
//!
//! S3 Tables expires snapshots by its own settings, and stops when a table has a tag or one of Iceberg's retention properties. Workers
//! therefore leave its tables alone, unless such a property or their own tag has already stopped the service.

use std::collections::HashSet;

use serde_json::Value;

use super::metadata::{MAIN_BRANCH, Metadata, Snapshot};

/// Protects a gap in the history. It follows the workers' commits, so that it retains no old files.
pub(super) const GAP_TAG: &str = "cairn-history-gap";
/// Iceberg's default.
const AGE_MAX_MS: i64 = 5 * 24 * 60 * 60 * 1000;
/// Bounds the metadata, which each commit rewrites, unless the table sets an age. Five days have 7,200 minutes.
const SNAPSHOTS_MAX: usize = 10_000;
/// The bound in AWS's catalogs for a table that sets an age. Glue rejects every commit at 20 MB, or an estimated 40,000 snapshots.
const AWS_SNAPSHOTS_MAX: usize = 30_000;
/// The table property that replaces both bounds.
const SNAPSHOTS_MAX_PROPERTY: &str = "cairn.max-snapshots";
/// Bounds the work of the first commit after a long pause.
const EXPIRED_PER_COMMIT_MAX: usize = 20;
const AGE_SETTING: &str = "max-snapshot-age-ms";
const COUNT_SETTING: &str = "min-snapshots-to-keep";

/// Whether S3 Tables expires the snapshots. `is_managed` is true for its warehouse.
pub(super) fn is_left_to_service(metadata: &Metadata, is_managed: bool) -> bool {
    let is_set = |name: &str| metadata.property(&format!("history.expire.{name}")).is_some();
    is_managed && !is_set(AGE_SETTING) && !is_set(COUNT_SETTING) && !metadata.refs.contains_key(GAP_TAG)
}

/// Returns the snapshots that the next commit removes.
pub(super) fn expired(metadata: &Metadata, is_aws_catalog: bool, now_ms: i64) -> Vec<Snapshot> {
    if !is_enabled(metadata) {
        return Vec::new();
    }
    let is_young = |snapshot: &Snapshot, age_max_ms: Option<i64>| {
        now_ms.saturating_sub(snapshot.timestamp_ms) <= age_max_ms.unwrap_or(AGE_MAX_MS)
    };
    let mut retained = metadata.named_ids();
    let mut in_branch = HashSet::new();
    for (name, ancestors) in branches(metadata) {
        let age_max_ms = setting(metadata, Some(name), AGE_SETTING);
        let count_min = setting(metadata, Some(name), COUNT_SETTING);
        let count_min = count_min.and_then(|count| usize::try_from(count).ok()).unwrap_or(1);
        let default_max = match age_max_ms {
            None => SNAPSHOTS_MAX,
            Some(_) if is_aws_catalog => AWS_SNAPSHOTS_MAX,
            Some(_) => usize::MAX,
        };
        // The commit adds one more.
        let count_max = snapshots_max(metadata).unwrap_or(default_max) - 1;
        let kept = ancestors.iter().enumerate().take_while(|(newer, snapshot)| {
            *newer < count_min || (*newer < count_max && is_young(snapshot, age_max_ms))
        });
        retained.extend(kept.map(|(_, snapshot)| snapshot.snapshot_id));
        in_branch.extend(ancestors.iter().map(|snapshot| snapshot.snapshot_id));
    }
    let age_max_ms = setting(metadata, None, AGE_SETTING);
    let mut expired: Vec<_> = (metadata.snapshots.iter())
        .filter(|snapshot| !retained.contains(&snapshot.snapshot_id))
        .filter(|snapshot| in_branch.contains(&snapshot.snapshot_id) || !is_young(snapshot, age_max_ms))
        .collect();
    let order = |snapshot: &&Snapshot| (snapshot.sequence_number, snapshot.snapshot_id);
    expired.sort_by_key(order);
    expired.truncate(EXPIRED_PER_COMMIT_MAX);
    expired.extend(detached(metadata));
    expired.sort_by_key(order);
    expired.dedup_by_key(|snapshot| snapshot.snapshot_id);
    expired.into_iter().cloned().collect()
}

/// Returns the snapshots of other engines that precede a gap, because a worker of feature level 4 has expired only its own. They
/// expire at once, whatever their age. If a user has expired one snapshot by its id, workers' snapshots precede the gap too, and
/// that history stays.
pub(super) fn detached(metadata: &Metadata) -> Vec<&Snapshot> {
    if !is_enabled(metadata) {
        return Vec::new();
    }
    let layout = metadata.layout();
    let mut used = metadata.named_ids();
    let own = metadata.snapshots.iter().filter(|snapshot| layout.is_own_list(&snapshot.manifest_list));
    let unnamed = own.filter(|snapshot| !used.contains(&snapshot.snapshot_id));
    let history = unnamed.chain(metadata.ancestors(metadata.current_snapshot_id));
    let Some(start) = history.map(|snapshot| snapshot.sequence_number).min() else { return Vec::new() };
    used.extend(branches(metadata).flat_map(|(_, ancestors)| ancestors).map(|snapshot| snapshot.snapshot_id));
    (metadata.snapshots.iter())
        .filter(|snapshot| snapshot.sequence_number < start && !used.contains(&snapshot.snapshot_id))
        // A staged write waits outside every branch until it is published.
        .filter(|snapshot| snapshot.summary.get("wap.id").is_none())
        .collect()
}

/// An invalid property stops the expiry, because the default could delete what the user meant to keep.
pub(super) fn is_enabled(metadata: &Metadata) -> bool {
    let is_valid = |name: &str| {
        metadata.property(&format!("history.expire.{name}")).is_none()
            || setting(metadata, None, name).is_some_and(|value| value >= 0)
    };
    metadata.allows_deletion()
        && is_valid(AGE_SETTING)
        && is_valid(COUNT_SETTING)
        && (metadata.property(SNAPSHOTS_MAX_PROPERTY).is_none() || snapshots_max(metadata).is_some())
}

/// Returns `None` if the property is absent or invalid.
fn snapshots_max(metadata: &Metadata) -> Option<usize> {
    metadata.property(SNAPSHOTS_MAX_PROPERTY)?.parse().ok().filter(|count| *count > 0)
}

/// Returns each branch with its snapshots, the newest first. A catalog need not list the main branch.
fn branches(metadata: &Metadata) -> impl Iterator<Item = (&str, Vec<&Snapshot>)> {
    (metadata.refs.iter())
        .filter(|(name, named)| *name != MAIN_BRANCH && named.get("type").is_none_or(|kind| kind != "tag"))
        .map(|(name, named)| (name.as_str(), named.get("snapshot-id").and_then(Value::as_i64)))
        .chain([(MAIN_BRANCH, metadata.current_snapshot_id)])
        .map(|(name, head)| (name, metadata.ancestors(head).collect()))
}

fn setting(metadata: &Metadata, branch: Option<&str>, name: &str) -> Option<i64> {
    let of_branch = branch.and_then(|branch| metadata.refs.get(branch)?.get(name)?.as_i64());
    of_branch.or_else(|| metadata.property(&format!("history.expire.{name}"))?.parse().ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::iceberg::tests::history::{chain, make_foreign};

    fn expired_ids(metadata: &Metadata, now_ms: i64) -> Vec<i64> {
        expired(metadata, false, now_ms).iter().map(|snapshot| snapshot.snapshot_id).collect()
    }

    fn add_ref(metadata: &mut Metadata, name: &str, value: Value) {
        metadata.refs.insert(name.to_owned(), serde_json::from_value(value).unwrap());
    }

    #[test]
    fn expiry_leaves_no_gap_whichever_engine_or_clock_wrote_a_snapshot() {
        let mut metadata = chain(6);
        make_foreign(&mut metadata.snapshots[1]);
        assert!(expired_ids(&metadata, AGE_MAX_MS).is_empty());
        metadata.snapshots[0].timestamp_ms = 100;
        assert_eq!(expired_ids(&metadata, AGE_MAX_MS + 4), [1, 2, 3]);
    }

    #[test]
    fn tags_and_branches_keep_their_snapshots() {
        let mut metadata = chain(7);
        add_ref(&mut metadata, "audit", json!({"type": "tag", "snapshot-id": 5}));
        add_ref(&mut metadata, "trial", json!({"type": "branch", "snapshot-id": 3, COUNT_SETTING: 2}));
        assert_eq!(expired_ids(&metadata, 2 * AGE_MAX_MS), [1, 4, 6]);
    }

    #[test]
    fn only_a_gap_that_a_worker_has_left_expires_young_snapshots() {
        let mut metadata = chain(33);
        metadata.snapshots.remove(30);
        metadata.snapshots[1..30].iter_mut().for_each(make_foreign);
        assert!(expired_ids(&metadata, 0).is_empty());
        add_ref(&mut metadata, "audit", json!({"type": "tag", "snapshot-id": 1}));
        assert_eq!(expired_ids(&metadata, 0), Vec::from_iter(2..=30));
    }

    #[test]
    fn long_age_keeps_every_snapshot_except_in_an_aws_catalog() {
        let mut metadata = chain(30_001);
        metadata.properties.insert("history.expire.max-snapshot-age-ms".to_owned(), "2592000000".to_owned());
        assert_eq!(expired(&metadata, false, 40_000).len(), 0);
        assert_eq!(expired(&metadata, true, 40_000).len(), 2);
    }

    #[test]
    fn expiry_bounds_the_count_unless_the_table_sets_its_retention() {
        let long = chain(10_001);
        assert_eq!(expired_ids(&long, 20_000), [1, 2]);
        assert_eq!(expired_ids(&long, 2 * AGE_MAX_MS), Vec::from_iter(1..=20));
        for (key, value, expected) in [
            ("history.expire.max-snapshot-age-ms", "19998", &[1_i64][..]),
            ("cairn.max-snapshots", "9998", &[1, 2, 3, 4][..]),
            ("cairn.max-snapshots", "20000", &[][..]),
            ("cairn.max-snapshots", "0", &[][..]),
            ("history.expire.min-snapshots-to-keep", "10000", &[1][..]),
            ("gc.enabled", "false", &[][..]),
            ("gc.enabled", "no", &[][..]),
            ("history.expire.max-snapshot-age-ms", "30d", &[][..]),
            ("history.expire.max-snapshot-age-ms", "-1", &[][..]),
        ] {
            let mut metadata = long.clone();
            metadata.properties.insert(key.to_owned(), value.to_owned());
            assert_eq!(expired_ids(&metadata, 20_000), expected, "{key}");
        }
    }
}
