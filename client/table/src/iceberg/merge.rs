//! Decides which manifests a commit merges. Does no I/O.
//!
//! Readers skip a manifest by its range of partitions, so a merge joins only consecutive manifests, and leaves full ones alone.
//! It keeps those with future partitions apart: one producer with a wrong clock would otherwise extend every range over today.
//! It never mixes schemas, because ClickHouse reads a file of an expired snapshot with its manifest's schema.

use std::collections::BTreeMap;

use super::layout::Layout;
use super::manifest_list::ListedManifest;
use super::specs::{Spec, Specs};

/// The number of manifests at which those of the current schema and the default spec are merged.
pub(super) const MERGE_MANIFESTS: usize = 100;
/// The same for other specs and for future partitions, which most queries cannot skip.
const MERGE_OTHER_MANIFESTS: usize = 10;
/// A manifest with this many files is full. Its compressed size says little about the cost of reading it.
const FULL_FILES: i64 = 900;
/// The Avro reader's limits admit this many entries with the metrics of 100 columns.
const FILES_MAX: i64 = 1100;

/// Manifests to replace with one.
#[derive(Debug, PartialEq)]
pub(super) struct Merge {
    pub(super) schema_id: i32,
    pub(super) spec: Spec,
    pub(super) inputs: Vec<ListedManifest>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    schema_id: i32,
    spec_id: i64,
    is_future: bool,
}

pub(super) fn select(
    layout: Layout<'_>,
    manifests: &[ListedManifest],
    current_schema_id: i32,
    specs: &Specs,
    now_ms: i64,
) -> Option<Merge> {
    let mut groups = BTreeMap::<Group, Vec<&ListedManifest>>::new();
    for manifest in manifests.iter().filter(|manifest| (0..FULL_FILES).contains(&files(manifest))) {
        if let Some(schema_id) = layout.own_manifest_schema(&manifest.location)
            && let Some(spec) = specs.by_id(manifest.spec_id)
        {
            let is_future =
                highest_partition(manifest).is_some_and(|highest| spec.is_future(highest, now_ms));
            groups.entry(Group { schema_id, spec_id: spec.id, is_future }).or_default().push(manifest);
        }
    }
    groups.into_iter().find_map(|(group, mut members)| {
        // An earlier schema gets no more manifests, so waiting gains nothing.
        let enough = if group.schema_id != current_schema_id {
            2
        } else if group.spec_id != specs.default.id || group.is_future {
            MERGE_OTHER_MANIFESTS
        } else {
            MERGE_MANIFESTS
        };
        if members.len() < enough {
            return None;
        }
        members.sort_by_key(|manifest| manifest.min_sequence_number);
        Some(Merge {
            schema_id: group.schema_id,
            spec: specs.by_id(group.spec_id)?.clone(),
            inputs: first_run(&members)?,
        })
    })
}

/// Returns the first two or more consecutive manifests that fit into one.
fn first_run(manifests: &[&ListedManifest]) -> Option<Vec<ListedManifest>> {
    (0..manifests.len()).find_map(|start| {
        let mut total = 0;
        let run = manifests.iter().copied().skip(start).take_while(|manifest| {
            total += files(manifest);
            total <= FILES_MAX
        });
        Some(run.cloned().collect::<Vec<_>>()).filter(|run| run.len() > 1)
    })
}

fn files(manifest: &ListedManifest) -> i64 {
    manifest.files.added.saturating_add(manifest.files.existing)
}

fn highest_partition(manifest: &ListedManifest) -> Option<i32> {
    let bound = manifest.partitions.as_ref()?.first()?.upper_bound.as_deref()?;
    bound.try_into().ok().map(i32::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::iceberg::manifest_list::Counts;
    use crate::iceberg::metadata::Metadata;
    use crate::partitioning::Requested;
    use crate::schema::Schema;

    #[test]
    fn merge_takes_small_own_manifests_of_one_schema() {
        let layout = Layout::new("/t/");
        let schema = Schema::default();
        let specs = Specs::plan(
            &Metadata::new("/t".to_owned(), &schema, 0).unwrap(),
            &schema,
            Requested::Unspecified,
        );
        let inputs =
            |manifests: &[ListedManifest]| select(layout, manifests, 2, &specs, 0).map(|merge| merge.inputs);
        let listed = |location: String, added| ListedManifest {
            location,
            files: Counts { added, ..Counts::default() },
            ..ListedManifest::default()
        };
        let mut manifests: Vec<_> =
            (1..MERGE_MANIFESTS).map(|_| listed(layout.new_manifest(2), 20)).collect();
        manifests.push(listed("/t/metadata/other-m2.avro".to_owned(), 1));
        manifests.push(listed(layout.new_manifest(2), FULL_FILES));
        manifests.push(listed(layout.new_manifest(1), 800));
        assert_eq!(inputs(&manifests), None);
        manifests.push(listed(layout.new_manifest(2), 20));
        manifests.push(listed(layout.new_manifest(1), 800));
        assert_eq!(inputs(&manifests).unwrap(), manifests[..55]);
        manifests.push(listed("/t/metadata/ca19ca19-ca19-8ca1-0000-000000000000-m1.avro".to_owned(), 1));
        assert_eq!(inputs(&manifests).unwrap(), manifests[manifests.len() - 2..]);
    }
}
