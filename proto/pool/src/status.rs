//! What workers write to the status topic.

use crate::{TableStatus, format};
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
/// How long a failed record counts in [`Status::recent_failures`].
pub const RECENT_PERIOD: Duration = Duration::from_secs(300);
/// The number of log lines that a [`Status`] keeps.
pub const LOG_LINES_MAX: usize = 100;
/// The length at which a log line is truncated.
pub const LOG_LINE_BYTES_MAX: usize = 1024;
/// The length at which the private message of an error is truncated.
const PRIVATE_MESSAGE_BYTES_MAX: usize = 4096;
/// Ends a text that replaces a private one.
const PRIVATE_NOTICE: &str = " (the details are encrypted for readers of the input topic)";

/// Shows that a worker is running. The worker writes a tombstone for it when it exits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The version of the worker's program.
    pub version: String,
    /// Whether the worker has a warehouse. Those of earlier releases ignore tables.
    #[serde(default)]
    pub runs_tables: bool,
}

impl Heartbeat {
    /// Returns the record's value.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        format::encode(self)
    }
}

/// One worker's report on one function or table. It outlives the worker, so that its counters and log lines remain visible.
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
    /// The dead letters and skipped records of this revision within [`RECENT_PERIOD`]. A dead worker no longer lowers it.
    #[serde(default)]
    pub recent_failures: u64,
    /// Why the function is failing or stopped. In any other state, the last record that failed.
    pub error: Option<Fault>,
    /// The last input that was gone before the worker read it.
    pub last_loss: Option<Loss>,
    /// The latest log lines, oldest first.
    pub logs: Vec<LogLine>,
    /// Whether the worker runs a [`RedriveRequest`](crate::RedriveRequest). Those of release 0.1.1 do not.
    #[serde(default)]
    pub accepts_redrives: bool,
    /// The last redrive that the worker has started on request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redrive: Option<RedriveProgress>,
    /// Present in the report on a table, which uses neither `partitions`, `counters` nor `last_loss`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<TableStatus>,
}

/// What a requested redrive has committed. No text in it quotes a record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedriveProgress {
    /// Identifies the [request](crate::RedriveRequest::requested_ms).
    pub requested_ms: i64,
    /// Whether the redrive has ended.
    pub has_ended: bool,
    /// Letters on which the function has succeeded.
    pub redriven: u64,
    /// Their outputs that were dropped, because they would undo a later record with their key.
    #[serde(default)]
    pub superseded: u64,
    /// Letters that have failed again.
    pub failed: u64,
    /// Letters whose record is gone from the input, or whose outputs might overwrite newer ones.
    pub missing: u64,
    /// Offsets of the dead-letter topic that were deleted since the last redrive.
    pub deleted_offsets: u64,
    /// Why the redrive has ended early.
    pub error: Option<String>,
}

impl Status {
    /// Returns the record's value.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        format::encode(self)
    }

    /// Appends a log line that every reader of the pool may see, within [`LOG_LINE_BYTES_MAX`] and [`LOG_LINES_MAX`].
    pub fn log(&mut self, timestamp_ms: i64, text: &str) {
        self.push_line(timestamp_ms, text, None);
    }

    /// Appends a line from the function's code, which is private.
    pub fn log_output(&mut self, timestamp_ms: i64, text: &str) {
        self.push_line(timestamp_ms, &format!("the function logged a line{PRIVATE_NOTICE}"), Some(text));
    }

    /// Appends a line of `prefix` and the error. The error's private message stays private.
    pub fn log_fault(&mut self, prefix: &str, fault: &Fault) {
        let private = match &fault.private {
            Private::Plain(message) => {
                let complete = Fault { message: message.clone(), ..fault.clone() };
                Some(format!("{prefix}{complete}"))
            }
            Private::None | Private::Encrypted(_) => None,
        };
        self.push_line(fault.timestamp_ms, &format!("{prefix}{fault}"), private.as_deref());
    }

    fn push_line(&mut self, timestamp_ms: i64, text: &str, private: Option<&str>) {
        let sequence = self.logs.last().map_or(0, |last| last.sequence + 1);
        let text = truncated(text, LOG_LINE_BYTES_MAX);
        let private =
            private.map_or(Private::None, |text| Private::Plain(truncated(text, LOG_LINE_BYTES_MAX)));
        if self.logs.len() >= LOG_LINES_MAX {
            self.logs.remove(0);
        }
        self.logs.push(LogLine { sequence, timestamp_ms, text, private });
    }
}

fn truncated(text: &str, bytes_max: usize) -> String {
    text.get(..text.floor_char_boundary(bytes_max)).unwrap_or_default().to_owned()
}

/// The complete form of an error's message or a log line, which only readers of the function's input may see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Private {
    /// The text is complete.
    #[default]
    None,
    /// A broker has encrypted the complete text.
    Encrypted(String),
    /// The complete text in a worker's memory. It is never serialized.
    #[serde(skip)]
    Plain(String),
}

impl Private {
    fn is_omitted(&self) -> bool {
        !matches!(self, Self::Encrypted(_))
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
    /// The reason, or a summary of a private one.
    pub message: String,
    /// The input partition, if the error concerns one.
    pub partition: Option<u32>,
    /// The offset of the input record, if one caused the error.
    pub offset: Option<i64>,
    /// When the error occurred, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    /// The reason, if it can quote a record.
    #[serde(default, skip_serializing_if = "Private::is_omitted")]
    pub private: Private,
    /// Whether a table has failed its audit. Its writer still appends, but expires no snapshots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_failed_audit: bool,
}

impl Fault {
    /// Makes the message private. Users who may not read the input see `summary` instead.
    #[must_use]
    pub fn hide(self, summary: &str) -> Self {
        let private = Private::Plain(truncated(&self.message, PRIVATE_MESSAGE_BYTES_MAX));
        Self { message: format!("{summary}{PRIVATE_NOTICE}"), private, ..self }
    }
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
    /// The line, or a summary of a private one.
    pub text: String,
    /// The line, if it can quote a record.
    #[serde(default, skip_serializing_if = "Private::is_omitted")]
    pub private: Private,
}
