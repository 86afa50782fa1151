//! Reads the source's objects in place of the copies that a restore could not write, because the store is read-only.
//!
//! A rehearsal thus needs no right to change the backup. The cluster writes the copies once it can, so correcting wrong
//! keys completes a real restore. Until then it has no backup, and an interrupted restore cannot resume if the source has
//! deleted the metadata backup that it began with.

use crate::format::{Entry, Kind, Manifest, ObjectId, ObjectName, Page, partition_prefix};
use bytes::Bytes;
use cairn_base::ids::{Offset, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_objects::{Error, ErrorKind, Store};
use std::ops::Range;

/// Returns the content of the copy `name`, or `None` if that is no pending copy or the source has lost it.
pub(super) async fn read(
    store: &dyn Store,
    image: &ClusterState,
    name: &str,
) -> Result<Option<Bytes>, Error> {
    let Some(restore) = image.tiering.restore.as_ref().filter(|restore| restore.lacks_copies) else {
        return Ok(None);
    };
    if name == restore.backup {
        let path = name.trim_end_matches(".source").split_once('/').map_or(name, |(_, path)| path);
        return get(store, &format!("{}/{path}", restore.source)).await;
    }
    let Some(ObjectName { partition, id, kind: Kind::Manifest | Kind::Spare }) = ObjectName::parse(name)
    else {
        return Ok(None);
    };
    let restored_end = restore.ranges.get(&partition).map(|(_, end)| *end);
    let Some(pointer) = image
        .tiering
        .pointer(partition)
        .filter(|own| own.manifest == Some(id) && Some(own.end) == restored_end)
    else {
        return Ok(None);
    };
    let original = ObjectId { cluster: restore.source, ..id };
    let manifest = match manifest(store, partition, original).await? {
        None => from_newest(store, partition, original, pointer.start..pointer.end).await?,
        found => found,
    };
    Ok(manifest.map(|manifest| Manifest { id, ..manifest }.encode()))
}

/// Derives the manifest `id` from the newest one, because a running source deletes the manifests that it has replaced.
async fn from_newest(
    store: &dyn Store,
    partition: TopicPartition,
    id: ObjectId,
    offsets: Range<Offset>,
) -> Result<Option<Manifest>, Error> {
    let listed = store
        .list_after(&partition_prefix(id.cluster, partition), &Kind::Manifest.name(partition, id))
        .await?;
    let names = listed.iter().filter_map(|object| ObjectName::parse(&object.name));
    let Some(newest) = names.filter(|name| name.kind == Kind::Manifest).max() else { return Ok(None) };
    let Some(mut later) = manifest(store, partition, newest.id).await? else { return Ok(None) };
    let mut objects = Vec::new();
    for entry in std::mem::take(&mut later.pages) {
        let name = ObjectName { partition, id: entry.id, kind: Kind::Page };
        let decode = |bytes: &[u8]| Page::decode(bytes).ok().filter(|page| page.matches(&entry));
        let Some(page) = load(store, name, decode).await? else { return Ok(None) };
        objects.extend(page.objects);
    }
    later.objects.splice(..0, objects);
    Ok(rewind(later, id, offsets))
}

/// Returns the manifest `id` with these offsets, if `later` extends it. `later` has no pages.
fn rewind(mut later: Manifest, id: ObjectId, offsets: Range<Offset>) -> Option<Manifest> {
    let kept_from = later.start.max(offsets.start);
    later.objects.retain(|object| object.end > kept_from && object.end <= offsets.end);
    // An object that the source wrote afterwards may have other records.
    later.objects.last().filter(|last| (last.id.epoch, last.id.sequence) < (id.epoch, id.sequence))?;
    let first = *later.objects.first()?;
    if first.start > offsets.start {
        // The source has deleted these records, and no consumer may skip them silently.
        later.objects.insert(0, Entry::gap(id, offsets.start, &first));
    }
    later.epochs.retain(|epoch| epoch.start < offsets.end);
    Some(Manifest { id, start: offsets.start, end: offsets.end, ..later })
        .filter(|manifest| manifest.validate().is_ok())
}

async fn manifest(
    store: &dyn Store,
    partition: TopicPartition,
    id: ObjectId,
) -> Result<Option<Manifest>, Error> {
    let decode = |bytes: &[u8]| {
        Manifest::decode(bytes).ok().filter(|found| (found.partition, found.id) == (partition, id))
    };
    load(store, ObjectName { partition, id, kind: Kind::Manifest }, decode).await
}

/// Returns an object, or else its spare copy.
async fn load<T>(
    store: &dyn Store,
    name: ObjectName,
    decode: impl Fn(&[u8]) -> Option<T>,
) -> Result<Option<T>, Error> {
    for kind in [name.kind, Kind::Spare] {
        if let Some(value) =
            get(store, &kind.name(name.partition, name.id)).await?.and_then(|bytes| decode(&bytes))
        {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

async fn get(store: &dyn Store, name: &str) -> Result<Option<Bytes>, Error> {
    match store.get(name).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::ids::{ClusterId, LeaderEpoch};
    use cairn_metadata::testing::{partition, uuid};

    #[test]
    fn rewinding_keeps_expired_offsets_as_a_gap_and_takes_no_later_object() {
        let id = |sequence| ObjectId { cluster: ClusterId(uuid(1)), epoch: LeaderEpoch(0), sequence };
        let entry = |start: i64| Entry {
            id: id(start.unsigned_abs()),
            start: Offset(start),
            end: Offset(start + 10),
            bytes: 1,
            index_bytes: 1,
            max_timestamp_ms: 0,
            last_append_ms: 0,
        };
        let later = Manifest {
            partition: partition(1, 0),
            id: id(21),
            is_backup: false,
            start: Offset(10),
            end: Offset(30),
            epochs: Vec::new(),
            pages: Vec::new(),
            objects: vec![entry(10), entry(20)],
        };
        let rewound = rewind(later.clone(), id(11), Offset(0)..Offset(20)).unwrap();
        assert_eq!(rewound.objects, [Entry::gap(id(11), Offset(0), &entry(10)), entry(10)]);
        assert_eq!(rewind(later, id(9), Offset(0)..Offset(20)), None);
    }
}
