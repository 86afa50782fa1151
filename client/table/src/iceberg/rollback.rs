//! Detects that another engine has rolled back a worker's commit, and finds the positions that the remaining rows reach.
//!
//! A rollback keeps the table's properties, so `cairn.positions` then claims rows that the table lacks. Each manifest list of a
//! worker therefore repeats the positions in its header, where they do not enlarge the metadata. The worker reads the records again.
//! Adding the abandoned data files instead would be unsafe, because other engines delete them with their snapshots.

use super::avro::Container;
use super::error::Error;
use super::metadata::{CHERRY_PICKED_FROM, Metadata, POSITIONS, SEQUENCE_NUMBER, Snapshot};
use super::warehouse::Warehouse;

/// The property with which an operator continues without the rows. Its value is the sequence number of the abandoned commit, so it
/// does not apply to a later rollback.
const ACCEPTED: &str = "cairn.accept-rollback";

#[derive(Debug, PartialEq)]
struct Rollback<'a> {
    /// The sequence number of the workers' last commit.
    abandoned: i64,
    /// The workers' newest commit whose rows the table has, if the history shows that.
    remaining: Option<&'a Snapshot>,
}

/// Returns the positions of the current snapshot if the table was rolled back, and fails if they are unknown.
pub(super) async fn remaining_positions(
    warehouse: &Warehouse,
    metadata: &Metadata,
) -> Result<Option<String>, Error> {
    let rollback = match detect(metadata) {
        Some(rollback) => Some(rollback),
        None => Box::pin(detect_in_expired_history(warehouse, metadata)).await?,
    };
    let Some(Rollback { abandoned, remaining }) = rollback else { return Ok(None) };
    if let Some(Snapshot { manifest_list, .. }) = remaining {
        let file = warehouse.read(manifest_list).await?;
        let list = Container::parse(&file).map_err(|problem| Error::corrupt(manifest_list, problem))?;
        if let Some(positions) = list.property(POSITIONS) {
            return Ok(Some(String::from_utf8_lossy(positions).into_owned()));
        }
    }
    let remedy = match metadata.snapshots.iter().find(|snapshot| snapshot.sequence_number == abandoned) {
        Some(snapshot) => format!("make snapshot {} the current one again", snapshot.snapshot_id),
        None => "choose another destination".to_owned(),
    };
    Err(Error::table(format!(
        "the table was rolled back, and its history does not show which records it lacks: {remedy}, or set the table's property \
         {ACCEPTED} to {abandoned} to continue without them"
    )))
}

/// Returns the sequence number of the workers' last commit, unless an operator has accepted its rollback.
fn last_commit(metadata: &Metadata) -> Option<i64> {
    let layout = metadata.layout();
    let number = |key: &str| metadata.property(key)?.parse::<i64>().ok();
    // The property outlasts the snapshot, but a worker of feature level 4 does not set it.
    let own = metadata.snapshots.iter().filter(|snapshot| layout.is_own_list(&snapshot.manifest_list));
    let last = own.map(|snapshot| snapshot.sequence_number).chain(number(SEQUENCE_NUMBER)).max()?;
    (number(ACCEPTED) != Some(last)).then_some(last)
}

/// If all ancestors are newer than the workers' last commit, follows them through the earlier metadata files that still exist.
async fn detect_in_expired_history<'a>(
    warehouse: &Warehouse,
    metadata: &'a Metadata,
) -> Result<Option<Rollback<'a>>, Error> {
    let Some(last) = last_commit(metadata) else { return Ok(None) };
    let Some(mut reached) = ancestor_near(metadata, metadata.current_snapshot_id, last) else {
        return Ok(None);
    };
    for location in metadata.earlier_files().rev() {
        if reached.sequence_number <= last {
            break;
        }
        let Some(content) = warehouse.read_if_present(location).await? else { break };
        let Ok(earlier) = Metadata::parse(&content) else { break };
        // One transaction can add a snapshot and expire its parent.
        let older = ancestor_near(&earlier, Some(reached.snapshot_id), last)
            .or_else(|| ancestor_near(&earlier, reached.parent_snapshot_id, last));
        let Some(older) = older else { break };
        reached = older;
    }
    Ok((reached.sequence_number < last).then_some(Rollback { abandoned: last, remaining: None }))
}

/// Returns the newest ancestor of `head` whose sequence number is at most `limit`, or else the oldest one.
fn ancestor_near(metadata: &Metadata, head: Option<i64>, limit: i64) -> Option<Snapshot> {
    let found = metadata.ancestors(head).find(|snapshot| snapshot.sequence_number <= limit);
    found.or_else(|| metadata.ancestors(head).last()).cloned()
}

fn detect(metadata: &Metadata) -> Option<Rollback<'_>> {
    let last = last_commit(metadata)?;
    let ancestors = || metadata.ancestors(metadata.current_snapshot_id);
    if ancestors().find(|snapshot| snapshot.sequence_number <= last)?.sequence_number == last {
        return None;
    }
    // A cherry-pick may have restored some of the rows, which would then be repeated.
    let remaining = ancestors()
        .take_while(|snapshot| snapshot.summary.get(CHERRY_PICKED_FROM).is_none())
        .find(|snapshot| metadata.layout().is_own_list(&snapshot.manifest_list));
    Some(Rollback { abandoned: last, remaining })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::iceberg::tests::history::{chain, make_foreign};

    #[test]
    fn later_commit_of_another_engine_neither_hides_nor_resembles_a_rollback() {
        let mut metadata = chain(4);
        make_foreign(&mut metadata.snapshots[3]);
        assert_eq!(detect(&metadata), None);
        metadata.snapshots[3].parent_snapshot_id = Some(1);
        assert_eq!(detect(&metadata), Some(Rollback { abandoned: 3, remaining: metadata.snapshots.first() }));
        metadata.snapshots[3].summary = serde_json::from_str(r#"{"source-snapshot-id": "3"}"#).unwrap();
        assert_eq!(detect(&metadata), Some(Rollback { abandoned: 3, remaining: None }));
        metadata.properties.insert(SEQUENCE_NUMBER.to_owned(), "3".to_owned());
        metadata.snapshots.drain(..3);
        assert_eq!(detect(&metadata), None);
    }
}
