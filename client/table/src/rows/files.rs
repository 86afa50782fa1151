//! The data files of one commit, with an open file for each partition.
//!
//! Producers choose the timestamps, so every row could have a partition of its own. A commit therefore admits a limited number of
//! partitions, and all other rows share an unpartitioned file. Rows wait in one buffer, whatever their partition.

use super::{buffer::RowBuffer, error::WriteError, parquet_file::ParquetFile};
use crate::{data_file::DataFile, partitioning::Partitioning, schema::Field};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// A file ends with the row group that reaches this size, because growing its buffer copies it.
const FILE_BYTES: usize = 64 << 20;
const PARTITIONS_MAX: usize = 32;
/// The limit for partitions times columns. The encoder keeps about 1 KiB for each column of each row group.
const CHUNKS_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct Files {
    partitioning: Option<Partitioning>,
    /// The partitions that have files of their own.
    admitted: BTreeSet<i32>,
    /// By partition. All have the same columns.
    open: BTreeMap<Option<i32>, ParquetFile>,
    closed: Vec<DataFile>,
    memory_bytes: usize,
}

impl Files {
    pub(super) fn set_partitioning(&mut self, partitioning: Option<Partitioning>) {
        self.partitioning = partitioning;
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Appends a row group to the file of each partition that has rows in `buffer`.
    pub(super) fn write(&mut self, buffer: RowBuffer, fields: &[Field]) -> Result<(), WriteError> {
        if self.open.values().next().is_some_and(|file| file.fields() != fields) {
            self.close_all()?;
        }
        for (partition, rows) in self.split(buffer, fields) {
            let mut file = match self.open.remove(&partition) {
                Some(file) => file,
                None => ParquetFile::new(fields)?,
            };
            file.write(rows)?;
            if file.size_bytes() >= FILE_BYTES {
                self.closed.push(file.close()?);
            } else {
                self.open.insert(partition, file);
            }
        }
        let open = self.open.values().map(ParquetFile::memory_bytes);
        self.memory_bytes = open.chain(self.closed.iter().map(|file| file.bytes.len())).sum();
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Vec<DataFile>, WriteError> {
        self.close_all()?;
        Ok(self.closed)
    }

    fn close_all(&mut self) -> Result<(), WriteError> {
        for file in std::mem::take(&mut self.open).into_values() {
            self.closed.push(file.close()?);
        }
        Ok(())
    }

    fn split(&mut self, buffer: RowBuffer, fields: &[Field]) -> Vec<(Option<i32>, RowBuffer)> {
        let Some(Partitioning { source_id, transform }) = self.partitioning else {
            return vec![(None, buffer)];
        };
        let leaves = |field: &Field| field.ty.leaves();
        let leaf = fields.iter().take_while(|field| field.id != source_id).map(leaves).sum();
        let mut partitions: Vec<_> = buffer.longs(leaf).map(|micros| transform.apply(micros?)).collect();
        self.admit(&partitions, fields.iter().map(leaves).sum());
        for partition in &mut partitions {
            *partition = partition.filter(|partition| self.admitted.contains(partition));
        }
        let mut distinct = partitions.clone();
        distinct.sort_unstable();
        distinct.dedup();
        let targets = partitions.iter().map(|partition| distinct.partition_point(|other| other < partition));
        let parts = buffer.split(distinct.len(), targets);
        distinct.into_iter().zip(parts).collect()
    }

    /// Admits the partitions with the most rows first, and the newest among equal ones. `partitions` has an item for each row.
    fn admit(&mut self, partitions: &[Option<i32>], leaves: usize) {
        let mut rows = BTreeMap::<i32, u32>::new();
        for partition in partitions.iter().flatten().filter(|partition| !self.admitted.contains(partition)) {
            *rows.entry(*partition).or_default() += 1;
        }
        let mut candidates = Vec::from_iter(rows);
        candidates.sort_unstable_by_key(|&(partition, rows)| Reverse((rows, partition)));
        let limit = (CHUNKS_MAX / leaves.max(1)).clamp(2, PARTITIONS_MAX);
        candidates.truncate(limit.saturating_sub(self.admitted.len()));
        self.admitted.extend(candidates.into_iter().map(|(partition, _)| partition));
    }
}
