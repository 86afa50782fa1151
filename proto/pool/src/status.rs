//! What workers write to the status topic.

use crate::format;
use serde::{Deserialize, Serialize};
use std::{ops::AddAssign, time::Duration};

/// How often a worker writes its [`Heartbeat`].
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// A worker counts as dead once its last heartbeat is older than this.
pub const WORKER_TIMEOUT: Duration = Duration::from_secs(30);
/// The status topic deletes records of this age, which removes the status of dead workers.
pub const STATUS_RETENTION: Duration = Duration::from_secs(24 * 3600);
/// A worker rewrites an unchanged [`Status`] at least this often, so that retention does not delete it.
pub const STATUS_REFRESH_INTERVAL: Duration = Duration::from_secs(3600);
/// The number of log lines that a [`Status`] keeps.
pub const LOG_LINES_MAX: usize = 100;
/// The length at which a log line is truncated.
pub const LOG_LINE_BYTES_MAX: usize = 1024;

/// Shows that a worker is running. The worker writes a tombstone for it when it exits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The version of the worker's program.
    pub version: String,
}

impl Heartbeat {
    /// Returns the record's value.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        format::encode(self)
    }
}

/// One worker's report on one function. It outlives the worker, so that its counters and log lines remain visible.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The [incarnation](crate::Definition::incarnation) of the function.
    pub incarnation: i64,
    /// The [revision](crate::Definition::revision) that the worker runs.
    pub revision: u64,
    /// What the worker is doing.
    pub state: WorkerState,
    /// The input partitions that are assigned to the worker.
    pub partitions: Vec<u32>,
    /// The worker's committed totals for this incarnation.
    pub counters: Counters,
    /// Why the function is failing or stopped. In any other state, the last record that failed.
    pub error: Option<Fault>,
    /// The last input that was gone before the worker read it.
    pub last_loss: Option<Loss>,
    /// The latest log lines, oldest first.
    pub logs: Vec<LogLine>,
}

impl Status {
    /// Returns the record's value.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        format::encode(self)
    }

    /// Appends a log line, within [`LOG_LINE_BYTES_MAX`] and [`LOG_LINES_MAX`].
    pub fn log(&mut self, timestamp_ms: i64, text: &str) {
        let sequence = self.logs.last().map_or(0, |last| last.sequence + 1);
        let text = text.get(..text.floor_char_boundary(LOG_LINE_BYTES_MAX)).unwrap_or_default().to_owned();
        if self.logs.len() >= LOG_LINES_MAX {
            self.logs.remove(0);
        }
        self.logs.push(LogLine { sequence, timestamp_ms, text });
    }
}

/// The state of a function in one worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WorkerState {
    /// The worker has not joined the function's group yet.
    #[default]
    Starting,
    /// The worker has a sandbox, and processes records.
    Running,
    /// The worker waits for input without a sandbox.
    Idle,
    /// The worker has left the group because the function is paused.
    Paused,
    /// The worker keeps its position, and retries.
    Failing,
    /// The worker does not retry until the definition changes.
    Stopped,
}

/// Numbers of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Input records, including those that failed.
    pub input: u64,
    /// Output records, without dead letters.
    pub output: u64,
    /// Failed records that went to the dead-letter topic.
    pub dead_letters: u64,
    /// Failed records that were skipped.
    pub skipped: u64,
    /// Input offsets that were gone before the function read them.
    pub lost: u64,
}

impl AddAssign for Counters {
    fn add_assign(&mut self, other: Self) {
        self.input = self.input.saturating_add(other.input);
        self.output = self.output.saturating_add(other.output);
        self.dead_letters = self.dead_letters.saturating_add(other.dead_letters);
        self.skipped = self.skipped.saturating_add(other.skipped);
        self.lost = self.lost.saturating_add(other.lost);
    }
}

/// An error of a function.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The reason. It can contain text from records and from the function's code.
    pub message: String,
    /// The input partition, if the error concerns one.
    pub partition: Option<u32>,
    /// The offset of the input record, if one caused the error.
    pub offset: Option<i64>,
    /// When the error occurred, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
}

impl std::fmt::Display for Fault {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.partition, self.offset) {
            (Some(partition), Some(offset)) => write!(formatter, "partition {partition}, offset {offset}: ")?,
            (Some(partition), None) => write!(formatter, "partition {partition}: ")?,
            (None, _) => {}
        }
        formatter.write_str(&self.message)
    }
}

/// Input offsets that retention, corruption or a truncation removed before the function read them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The input partition.
    pub partition: u32,
    /// The first lost offset.
    pub from: i64,
    /// The offset after the last lost one.
    pub to: i64,
    /// The [revision](crate::Definition::revision) that found the loss. The doctor reports it until the revision changes.
    pub revision: u64,
    /// When the worker found the loss, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
}

/// A line from the function's code, or from the worker about the function.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// Counts one worker's lines for one incarnation of a function. A gap means that lines were dropped.
    pub sequence: u64,
    /// When the worker received the line, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    /// The line.
    pub text: String,
}
