//! The trace of a run. A hash of all lines allows comparing two runs of a seed, and the last lines are kept as text for
//! debugging a failure.

use cairn_metadata::Command;
use std::{
    collections::VecDeque,
    fmt::{self, Write as _},
    time::Duration,
};

/// Number of lines that a failure shows.
const LINES_SHOWN: usize = 60;
const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

/// The trace of a run.
pub(super) struct Trace {
    hash: u64,
    count: u64,
    lines: VecDeque<String>,
    lines_max: usize,
}

impl Trace {
    /// Creates an empty trace. If `keep_all` is set, it keeps all lines.
    pub(super) fn new(keep_all: bool) -> Self {
        let lines_max = if keep_all { usize::MAX } else { LINES_SHOWN };
        Self { hash: FNV_OFFSET, count: 0, lines: VecDeque::new(), lines_max }
    }

    /// Adds a line.
    pub(super) fn log(&mut self, now: Duration, text: fmt::Arguments<'_>) {
        let mut line = if self.lines.len() >= self.lines_max {
            self.lines.pop_front().unwrap_or_default()
        } else {
            String::new()
        };
        line.clear();
        let _ = write!(line, "{:>10.4} ", now.as_secs_f64());
        let _ = line.write_fmt(text);
        for byte in line.bytes() {
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
        }
        self.count += 1;
        self.lines.push_back(line);
    }

    /// Returns the hash of all lines so far.
    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the number of lines so far.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Returns the retained lines as one string.
    pub(super) fn text(&self) -> String {
        self.lines.iter().fold(String::new(), |text, line| text + line + "\n")
    }
}

/// Formats a command briefly for the trace.
pub(super) fn summarize(command: &Command) -> String {
    if let Command::ChangePartition { partition, leader_epoch, partition_epoch, isr, .. } = command {
        let members: Vec<String> = isr.iter().map(|(broker, epoch)| format!("b{broker}@{epoch}")).collect();
        let topic = partition.topic.to_string();
        let topic = topic.get(..4).unwrap_or_default();
        return format!("ISR of {topic} {leader_epoch}/{partition_epoch}: {}", members.join(" "));
    }
    let text = format!("{command:?}");
    text.get(..200).map_or_else(|| text.clone(), |start| format!("{start}…"))
}
