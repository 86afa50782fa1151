//! The partitioning that workers write: by the day or the hour of one timestamp column, in UTC. Does no I/O.

use crate::data_file::DataFile;

const HOUR_MICROS: i64 = 3_600_000_000;

/// The Iceberg transform from a timestamp to its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transform {
    /// Days since 1970.
    Day,
    /// Hours since 1970.
    Hour,
}

impl Transform {
    /// Returns the transform's name in a partition spec.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Day => "day",
            Self::Hour => "hour",
        }
    }

    /// Returns the partition of a timestamp. One before 1970 has none, so that no reader has to round a negative number as we do.
    pub(crate) fn apply(self, micros: i64) -> Option<i32> {
        let unit_micros = match self {
            Self::Day => 24 * HOUR_MICROS,
            Self::Hour => HOUR_MICROS,
        };
        i32::try_from(micros / unit_micros).ok().filter(|_| micros >= 0)
    }
}

/// The partitioning that a table's definition requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Requested {
    /// A new table is partitioned by day, and an existing one keeps its spec.
    #[default]
    Unspecified,
    /// No partitions.
    Unpartitioned,
    /// By this transform of `_timestamp`.
    By(Transform),
}

/// Assigns rows to partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partitioning {
    /// The field id of a top-level `timestamp` or `timestamptz` column.
    pub source_id: i32,
    /// The transform of that column.
    pub transform: Transform,
}

impl Partitioning {
    /// Returns the partition that has all rows of a file, if the file's metrics show that there is one.
    pub(crate) fn partition_of(self, file: &DataFile) -> Option<i32> {
        let column = file.columns.iter().find(|column| column.field_id == self.source_id)?;
        let partition = |bound: &[u8]| self.transform.apply(i64::from_le_bytes(bound.try_into().ok()?));
        let lowest = partition(column.lower_bound.as_ref()?)?;
        let highest = partition(column.upper_bound.as_ref()?)?;
        (column.nulls == 0 && lowest == highest).then_some(lowest)
    }
}
