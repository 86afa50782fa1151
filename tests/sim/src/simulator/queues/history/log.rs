//! The committed log of one queue, and the reasons why a leader may skip an offset in it.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_base::ids::Offset;
use cairn_record::{Batch, DecompressLimit, Record};
use std::collections::BTreeMap;

/// What an offset holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Marker,
    /// A record in this producer's open transaction.
    Undecided(i64),
    Aborted,
    /// A plain record, or one of a committed transaction.
    Committed,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    key: Option<Bytes>,
    pub(super) value: Option<Bytes>,
}

/// Every record that was ever committed, whatever has removed it since.
#[derive(Default)]
pub(super) struct Log {
    pub(super) is_compacted: bool,
    /// The highest log start that any replica has had.
    pub(super) start: Offset,
    pub(super) end: Offset,
    entries: BTreeMap<Offset, Entry>,
    /// The checksum of the first batch that held each value.
    values: BTreeMap<Option<Bytes>, u32>,
}

pub(super) fn records(batch: &Batch) -> Result<Vec<Record>> {
    Ok(batch.records(DecompressLimit { bytes_max: 1 << 20 })?.collect::<Result<_, _>>()?)
}

impl Log {
    /// Adds the next committed batch.
    pub(super) fn add(&mut self, batch: &Batch) -> Result<()> {
        let header = batch.header();
        let undecided = Kind::Undecided(header.producer_id);
        if let Some(marker) = batch.marker() {
            for entry in self.entries.values_mut().filter(|entry| entry.kind == undecided) {
                entry.kind = if marker.commits { Kind::Committed } else { Kind::Aborted };
            }
            self.entries
                .insert(Offset(header.base_offset), Entry { kind: Kind::Marker, key: None, value: None });
        } else {
            let kind = if header.is_transactional() { undecided } else { Kind::Committed };
            for Record { offset, key, value, .. } in records(batch)? {
                // The producers send each value once, but the network can repeat a whole batch that has no producer id.
                let first = self.values.insert(value.clone(), header.crc);
                ensure!(
                    first.is_none_or(|crc| crc == header.crc && !header.is_transactional()),
                    "Q11: {value:?} is appended again at {offset}"
                );
                self.entries.insert(Offset(offset), Entry { kind, key, value });
            }
        }
        self.end = Offset(header.next_offset());
        Ok(())
    }

    pub(super) fn entry(&self, offset: Offset) -> Result<&Entry> {
        self.entries.get(&offset).with_context(|| format!("offset {offset} is not committed"))
    }

    /// Whether compaction may have removed the record.
    pub(super) fn is_compactable(&self, offset: Offset) -> bool {
        let mut later = self.entries.range(offset..).map(|(_, entry)| entry);
        let Some(entry) = later.next().filter(|_| self.is_compacted) else { return false };
        entry.kind == Kind::Aborted
            || later.any(|other| other.kind == Kind::Committed && other.key == entry.key)
    }

    pub(super) fn has_open_transaction(&self) -> bool {
        self.entries.values().any(|entry| matches!(entry.kind, Kind::Undecided(_)))
    }
}
