//! The body of the fuzz target for manifests and manifest lists, and valid inputs to mutate.

use bytes::Bytes;

use super::avro::Container;
use super::manifest::{self, Added, Header, long};
use super::manifest_list::{self, Counts, ListedManifest, PartitionSummary};
use super::specs::Spec;
use crate::data_file::{ColumnMetrics, DataFile};

/// Reads any bytes as a manifest list and as a manifest, and returns whether they were either.
///
/// # Panics
/// A file that was read cannot be written and read again.
pub fn manifests(data: &[u8]) -> bool {
    let list = manifest_list::read(data);
    if let Ok(manifests) = &list {
        let written = manifest_list::write(manifests, 1, None, 1, "");
        // A very long list can exceed the reader's limits once it has every optional field.
        let reread = manifest_list::read(&written);
        assert!(reread == list || reread == Err("the file is too large"));
    }
    let mut entries = 0_usize;
    let counted = Container::parse(data).and_then(|container| {
        container.for_each(|_| {
            entries += 1;
            Ok(())
        })
    });
    let files = Counts { added: long(entries), ..Counts::default() };
    let merged = manifest::merge(
        &[(ListedManifest { files, ..ListedManifest::default() }, Bytes::copy_from_slice(data))],
        &Spec::default(),
    );
    if let Ok(merged) = &merged {
        assert!(counted.is_ok() && Container::parse(&merged.content).is_ok());
    }
    list.is_ok() || merged.is_ok()
}

/// Returns a valid manifest list and a valid manifest.
pub fn samples() -> [Vec<u8>; 2] {
    let summary = PartitionSummary {
        contains_null: true,
        contains_nan: None,
        lower_bound: Some(vec![1; 4]),
        upper_bound: None,
    };
    let listed = ListedManifest {
        location: "file:///lake/t/metadata/m0.avro".to_owned(),
        partitions: Some(vec![summary; 2]),
        key_metadata: Some(vec![2; 3]),
        ..ListedManifest::default()
    };
    let column = ColumnMetrics { nans: Some(1), lower_bound: Some(vec![3; 8]), ..ColumnMetrics::default() };
    let file = DataFile { bytes: Bytes::new(), rows: 5, split_offsets: vec![4], columns: vec![column; 8] };
    let header = Header { schema: "{}", schema_id: 0, spec: &Spec::default(), snapshot_id: 1 };
    let files =
        vec![Added { location: "file:///lake/t/data/a.parquet".to_owned(), partition: None, file: &file }; 8];
    [manifest_list::write(&vec![listed; 16], 1, None, 1, ""), manifest::write(&header, &files).content]
        .map(|file| Container::parse(&file).ok().and_then(|parsed| parsed.uncompressed()).unwrap_or_default())
}
