//! Decides when to commit a small file, and which manifests to merge. Does no I/O.

use std::collections::BTreeMap;

use super::layout::Layout;
use super::manifest_list::ListedManifest;
use super::metadata::Metadata;

/// The property with the time at which the table regains its whole burst of small files.
pub(super) const SMALL_FILES_RESET: &str = "cairn.small-files-reset-ms";
pub(super) const SMALL_FILE_BYTES: u64 = 8 << 20;
const SMALL_FILES_BURST: i64 = 60;
const INTERVALS_PER_SMALL_FILE: i64 = 15;

pub(super) const MERGE_MANIFESTS: usize = 100;
/// A larger manifest is complete. The Avro reader's limit of values admits any manifest of this size.
const MERGED_MANIFEST_BYTES: i64 = 1 << 20;
const MERGE_INPUT_BYTES_MAX: i64 = 8 << 20;

/// A token bucket for small files, stored as one time (the generic cell rate algorithm).
#[derive(Clone, Copy)]
pub(super) struct SmallFiles {
    reset_ms: i64,
    interval_ms: i64,
}

impl SmallFiles {
    pub(super) fn of(metadata: &Metadata, interval_ms: i64) -> Self {
        let reset_ms = metadata.property(SMALL_FILES_RESET).and_then(|text| text.parse().ok());
        Self { reset_ms: reset_ms.unwrap_or(0), interval_ms }
    }

    /// Returns how long a small file must wait. One period always yields a token, whatever clock wrote the property.
    pub(super) fn delay_ms(self, now_ms: i64) -> i64 {
        if self.reset_ms.saturating_sub(now_ms) <= self.periods_ms(SMALL_FILES_BURST - 1) {
            self.interval_ms
        } else {
            self.periods_ms(1)
        }
    }

    /// Returns the property's value after a commit of a small file.
    pub(super) fn reset_after_commit_ms(self, now_ms: i64) -> i64 {
        let latest_ms = now_ms.saturating_add(self.periods_ms(SMALL_FILES_BURST));
        self.reset_ms.max(now_ms).saturating_add(self.periods_ms(1)).min(latest_ms)
    }

    fn periods_ms(self, count: i64) -> i64 {
        self.interval_ms.saturating_mul(INTERVALS_PER_SMALL_FILE * count)
    }
}

/// Manifests to replace with one.
#[derive(Debug, PartialEq)]
pub(super) struct Merge {
    pub(super) schema_id: i32,
    pub(super) inputs: Vec<ListedManifest>,
}

/// Selects manifests of one schema, because ClickHouse reads a file of an expired snapshot with its manifest's schema.
pub(super) fn merge(
    layout: Layout<'_>,
    manifests: &[ListedManifest],
    current_schema_id: i32,
) -> Option<Merge> {
    let mut by_schema = BTreeMap::<i32, Vec<&ListedManifest>>::new();
    for manifest in manifests.iter().filter(|manifest| (0..MERGED_MANIFEST_BYTES).contains(&manifest.length))
    {
        if let Some(schema_id) = layout.own_manifest_schema(&manifest.location) {
            by_schema.entry(schema_id).or_default().push(manifest);
        }
    }
    // An earlier schema gets no more manifests, so waiting gains nothing.
    let enough = |schema_id: i32| if schema_id == current_schema_id { MERGE_MANIFESTS } else { 2 };
    let (schema_id, group) =
        by_schema.into_iter().find(|(schema_id, group)| group.len() >= enough(*schema_id))?;
    let mut bytes = 0;
    let inputs = group.into_iter().take_while(|manifest| {
        bytes += manifest.length;
        bytes <= MERGE_INPUT_BYTES_MAX
    });
    Some(Merge { schema_id, inputs: inputs.cloned().collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: i64 = 60_000;
    const DAY_MS: i64 = 1440 * MINUTE_MS;

    /// Returns the commits of one day, if a small file is always waiting.
    fn commits_in_a_day(bucket: &mut SmallFiles, start_ms: i64) -> usize {
        let mut commits = vec![start_ms];
        for now_ms in (1..=1440).map(|minute| start_ms + minute * MINUTE_MS) {
            if now_ms - commits.last().unwrap() >= bucket.delay_ms(now_ms) {
                bucket.reset_ms = bucket.reset_after_commit_ms(now_ms);
                commits.push(now_ms);
            }
        }
        commits.len() - 1
    }

    #[test]
    fn quiet_topic_gets_one_burst_and_then_96_files_a_day() {
        let mut bucket = SmallFiles { reset_ms: 0, interval_ms: MINUTE_MS };
        assert!((150..=60 + 96).contains(&commits_in_a_day(&mut bucket, 0)));
        assert!((95..=97).contains(&commits_in_a_day(&mut bucket, DAY_MS)));
        assert_eq!(bucket.delay_ms(3 * DAY_MS), MINUTE_MS, "an idle table regains its burst");
    }

    #[test]
    fn property_from_a_wrong_clock_delays_a_file_by_one_period() {
        let mut bucket = SmallFiles { reset_ms: i64::MAX, interval_ms: MINUTE_MS };
        assert_eq!(commits_in_a_day(&mut bucket, 0), 96);
    }

    #[test]
    fn merge_takes_small_own_manifests_of_one_schema() {
        let layout = Layout::new("/t/");
        let listed =
            |location: String, length| ListedManifest { location, length, ..ListedManifest::default() };
        let mut manifests: Vec<_> =
            (1..MERGE_MANIFESTS).map(|_| listed(layout.new_manifest(2), 100_000)).collect();
        manifests.push(listed("/t/metadata/other-m0.avro".to_owned(), 1));
        manifests.push(listed(layout.new_manifest(2), MERGED_MANIFEST_BYTES));
        manifests.push(listed(layout.new_manifest(1), 1));
        assert_eq!(merge(layout, &manifests, 2), None);
        manifests.push(listed(layout.new_manifest(2), 100_000));
        assert_eq!(
            merge(layout, &manifests, 2),
            Some(Merge { schema_id: 2, inputs: manifests[..83].to_vec() })
        );
        manifests.push(listed(layout.new_manifest(1), 1));
        assert_eq!(
            merge(layout, &manifests, 2).map(|merge| (merge.schema_id, merge.inputs.len())),
            Some((1, 2))
        );
    }
}
