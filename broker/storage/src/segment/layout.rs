//! The names of all files in a store's directory. Only this module formats and parses them. A name parses only if
//! formatting the result gives the same name; a file with any other name is not Cairn's.

use cairn_base::ids::{LogId, Offset};
use std::path::{Path, PathBuf};

/// Directory of the journal's ring.
pub(crate) const JOURNAL_DIRECTORY: &str = "journal";
/// Directory of the logs, with a subdirectory for each log that has data.
pub(crate) const LOGS_DIRECTORY: &str = "logs";
/// Directory that unrecognized files are moved to.
pub(crate) const QUARANTINE_DIRECTORY: &str = "quarantine";
/// File that reserves space for a checkpoint, a truncation or startup on a full disk.
pub(crate) const RESERVE_FILE: &str = "reserve";
/// File that identifies the last loss of unsynced writes that recovery has detected.
pub(crate) const LOST_WRITES_FILE: &str = "lost-writes";
/// Suffix of a file that has not been renamed into place yet.
pub(crate) const TEMPORARY_SUFFIX: &str = ".tmp";

/// Identifies a segment's file. Compaction never modifies a file: its output is the next version of its first input
/// segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentId {
    /// Offset of the segment's original first record.
    pub(crate) base: Offset,
    /// 0 for the file that appends wrote.
    pub(crate) version: u32,
}

impl SegmentId {
    /// Returns the id of the original file, version 0.
    pub(crate) fn original(base: Offset) -> Self {
        Self { base, version: 0 }
    }

    fn name(self, kind: &str) -> String {
        match self.version {
            0 => format!("{:020}.{kind}", self.base.get()),
            version => format!("{:020}.{version}.{kind}", self.base.get()),
        }
    }
}

/// A file in a log's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LogFile {
    /// Record batches from a base offset on.
    Segment(SegmentId),
    /// The index of a sealed segment.
    Index(SegmentId),
    /// Producer state up to this offset.
    Producers(Offset),
}

impl LogFile {
    /// Returns the file's name in the log's directory.
    pub(crate) fn name(self) -> String {
        match self {
            LogFile::Segment(id) => id.name("log"),
            LogFile::Index(id) => id.name("index"),
            LogFile::Producers(end) => format!("{:020}.producers", end.get()),
        }
    }

    /// Parses a file name. Returns `None` for a name that Cairn does not generate.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (number, rest) = name.split_once('.')?;
        let (version, kind) = match rest.split_once('.') {
            Some((version, kind)) => (version.parse().ok()?, kind),
            None => (0, rest),
        };
        let offset = Offset(number.parse::<i64>().ok().filter(|offset| *offset >= 0)?);
        let id = SegmentId { base: offset, version };
        let file = match kind {
            "log" => LogFile::Segment(id),
            "index" => LogFile::Index(id),
            "producers" => LogFile::Producers(offset),
            _ => return None,
        };
        (file.name() == name).then_some(file)
    }
}

/// Returns the directory of a log in a store.
pub(crate) fn log_directory(store: &Path, log: LogId) -> PathBuf {
    store.join(LOGS_DIRECTORY).join(log.get().to_string())
}

/// Parses the name of a subdirectory of `logs` as a log id.
pub(crate) fn log_of_directory(name: &str) -> Option<LogId> {
    let log = LogId(name.parse().ok()?);
    (log.get().to_string() == name).then_some(log)
}

/// Returns the name in quarantine of a torn write that recovery found at this wall-clock time.
pub(crate) fn torn_write_name(saved_ms: i64) -> String {
    format!("torn-write-{saved_ms}")
}

/// Returns the time in the name of a torn write, or of its temporary file.
pub(crate) fn torn_write_time(name: &str) -> Option<i64> {
    let name = name.strip_suffix(TEMPORARY_SUFFIX).unwrap_or(name);
    let saved_ms = name.strip_prefix("torn-write-")?.parse().ok()?;
    (torn_write_name(saved_ms) == name).then_some(saved_ms)
}

/// Returns the name of a file in the journal's ring. The file's header, not its number, determines its order in the
/// ring.
pub(crate) fn journal_file_name(number: u32) -> String {
    format!("{number:04}.journal")
}

/// Parses a journal file name. Returns `None` for a name that Cairn does not generate.
pub(crate) fn journal_file_number(name: &str) -> Option<u32> {
    let number = name.strip_suffix(".journal")?.parse().ok()?;
    (journal_file_name(number) == name).then_some(number)
}
