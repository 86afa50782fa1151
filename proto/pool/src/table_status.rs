//! What workers report about a table.
//!
//! The Iceberg table itself stores the positions and the totals. A status repeats them for readers without access to the store, and
//! for the next writer, which checks that it has found the same table.

use crate::TableSource;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The part of a [`Status`](crate::Status) that only a table has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStatus {
    /// Whether the worker rejects the table, which lies outside its warehouse or names another catalog. Its error says which.
    pub is_ineligible: bool,
    /// What the worker has last loaded or committed. `None` until it has been the table's writer.
    pub progress: Option<TableProgress>,
}

/// How far a table has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableProgress {
    /// When the worker last loaded the table or committed to it, in milliseconds since the Unix epoch.
    pub loaded_ms: i64,
    /// The URL of the table's folder.
    pub location: String,
    /// The UUID of the Iceberg table.
    pub uuid: String,
    /// The cluster to which the offsets belong.
    pub cluster_id: Option<String>,
    /// The topic to which the offsets belong.
    pub topic_id: String,
    /// The next offset in each partition. Every record before it is a row, or part of a loss.
    pub offsets: Vec<i64>,
    /// The readable offsets after those, when a worker last checked.
    pub lag: Option<u64>,
    /// The table has every record that was readable at this time. `None` if it has all records that the worker knows of.
    pub behind_since_ms: Option<i64>,
    /// The commit interval with which the worker runs the table, in milliseconds.
    pub commit_interval_ms: u64,
    /// How the worker partitions new rows, such as `day(_timestamp)`. `None` if it writes unpartitioned files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitioning: Option<String>,
    /// The SQL that creates a view of the latest row for each key. `None` if the table has no rows or no keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_view: Option<String>,
    /// The totals of all commits.
    pub counters: TableCounters,
    /// The latest losses, oldest first.
    pub losses: Vec<TableLoss>,
}

/// The totals of a table, over all workers and all its topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableCounters {
    /// Rows, including those with an error.
    pub rows: u64,
    /// Rows whose record did not fit the columns.
    pub errors: u64,
    /// Data files.
    pub files: u64,
    /// Reported losses.
    pub losses: u64,
}

/// A range of offsets in which a table differs from its topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableLoss {
    /// The input partition.
    pub partition: u32,
    /// What happened.
    pub cause: LossCause,
    /// The first offset of the range.
    pub from: i64,
    /// The offset after the range, if it is known.
    pub to: Option<i64>,
    /// The [incarnation](crate::TableDefinition::incarnation) that found the loss.
    pub incarnation: i64,
    /// The [revision](crate::TableDefinition::revision) that found the loss. The doctor reports it until the revision changes.
    pub revision: u64,
    /// When the worker found the loss, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
}

/// The cause of a [`TableLoss`]. The names are those of the mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossCause {
    /// Retention or an operator deleted the records before the table had them.
    Deleted,
    /// The records are corrupt.
    Corrupt,
    /// The topic lost records that the table has, and reuses their offsets.
    SourceTruncated,
    /// The table has moved to the beginning of another topic.
    SourceRecreated,
}

impl fmt::Display for TableLoss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offsets = match self.to {
            Some(to) => format!("offsets {} to {}", self.from, to.saturating_sub(1)),
            None => format!("any offsets from {} on", self.from),
        };
        write!(formatter, "partition {}: ", self.partition)?;
        match self.cause {
            LossCause::Deleted => write!(formatter, "{offsets} were deleted before the table had them"),
            LossCause::Corrupt => write!(formatter, "{offsets} are corrupt, and have no rows"),
            LossCause::SourceTruncated => {
                write!(
                    formatter,
                    "the topic lost {offsets}; the table keeps their rows, and new records reuse the offsets"
                )
            }
            LossCause::SourceRecreated => {
                write!(formatter, "the topic was replaced; {offsets} of the old topic have no rows")
            }
        }
    }
}

impl TableProgress {
    /// Returns the topic whose rows the table has last received.
    #[must_use]
    pub fn source(&self) -> TableSource {
        TableSource { cluster_id: self.cluster_id.clone(), topic_id: self.topic_id.clone() }
    }

    /// Returns the age of the oldest record that the table may lack.
    #[must_use]
    pub fn delay_ms(&self, now_ms: i64) -> u64 {
        self.behind_since_ms.map_or(0, |since_ms| u64::try_from(now_ms.saturating_sub(since_ms)).unwrap_or(0))
    }

    /// Returns the delay above which the table counts as lagging: the 15 intervals that a small file may wait, and ten minutes.
    #[must_use]
    pub fn delay_limit_ms(&self) -> u64 {
        self.commit_interval_ms.saturating_mul(15).saturating_add(600_000)
    }

    /// Returns the next offset of one partition. A partition that was added to the topic starts at 0.
    #[must_use]
    pub fn offset(&self, partition: u32) -> i64 {
        self.offsets.get(partition as usize).copied().unwrap_or(0)
    }

    /// Returns the offsets of one partition that the table lacks, given the partition's last stable offset.
    #[must_use]
    pub fn lag_in(&self, partition: u32, end: i64) -> u64 {
        u64::try_from(end.saturating_sub(self.offset(partition))).unwrap_or(0)
    }
}
