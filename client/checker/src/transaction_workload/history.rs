//! The record of a transactional workload: its inputs, its transactions and everything that its readers received.

use crate::workload::{ErrorCounts, count_error};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};

/// A transaction writes this many outputs per input, to different partitions if the topic has enough.
pub const COPIES: u32 = 2;

/// One output record, which its value describes completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Output {
    /// The number of the transaction that wrote it.
    pub transaction: usize,
    /// The number of the input record.
    pub input: u64,
    /// Which of the input's [`COPIES`] it is.
    pub copy: u32,
}

impl Output {
    /// Returns the outputs of a transaction that processes these inputs.
    pub fn all(transaction: usize, inputs: &[u64]) -> impl Iterator<Item = Self> {
        inputs.iter().flat_map(move |&input| (0..COPIES).map(move |copy| Self { transaction, input, copy }))
    }

    /// Returns its partition in a topic with this many partitions.
    #[must_use]
    pub fn partition(self, partitions: u32) -> u32 {
        let spread = self.input.wrapping_add(self.copy.into()).checked_rem(partitions.into());
        spread.and_then(|partition| partition.try_into().ok()).unwrap_or(0)
    }

    /// Returns the record's value.
    #[must_use]
    pub fn value(self) -> String {
        format!("{} {} {}", self.transaction, self.input, self.copy)
    }

    fn parse(value: &[u8]) -> Option<Self> {
        let (transaction, rest) = std::str::from_utf8(value).ok()?.split_once(' ')?;
        let (input, copy) = rest.split_once(' ')?;
        Some(Self {
            transaction: transaction.parse().ok()?,
            input: input.parse().ok()?,
            copy: copy.parse().ok()?,
        })
    }
}

/// Returns the number in the value of an input record.
#[must_use]
pub fn parse_input(value: &[u8]) -> Option<u64> {
    std::str::from_utf8(value).ok()?.parse().ok()
}

/// What a transaction's producer knows about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No commit was requested yet.
    Open,
    /// A commit was requested, and its result is not known.
    Unknown,
    /// The commit was acknowledged.
    Committed,
    /// The producer aborted it, abandoned it without a commit, or received a definite error.
    Aborted,
}

/// One transaction.
#[derive(Clone, Debug)]
pub struct TransactionRecord {
    /// The inputs that it processed.
    pub inputs: Vec<u64>,
    /// Its last known outcome.
    pub outcome: Outcome,
}

/// One record that a read_committed reader received.
#[derive(Clone, Copy, Debug)]
pub struct Read {
    /// The partition of the output topic.
    pub partition: u32,
    /// The record's offset.
    pub offset: i64,
    /// `None` if the value describes no output.
    pub output: Option<Output>,
    /// Whether the record arrived before its transaction's commit was requested.
    pub was_open: bool,
}

/// Everything that one reader of all partitions received.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// The records in order of arrival.
    pub reads: Vec<Read>,
    /// Whether the reader reached the final end of every partition.
    pub is_complete: bool,
}

/// The input of [`check`](super::check).
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The inputs whose sends were acknowledged.
    pub inputs: Vec<u64>,
    /// Whether the group's committed offsets reached the end of the input topic.
    pub is_drained: bool,
    /// The transactions, indexed by number.
    pub transactions: Vec<TransactionRecord>,
    /// The readings by reader name.
    pub readings: BTreeMap<&'static str, Reading>,
    /// Errors after which a client continued.
    pub errors: ErrorCounts,
    /// Errors and stalls that fail the run.
    pub failures: ErrorCounts,
}

impl History {
    /// Counts the transactions with this outcome.
    #[must_use]
    pub fn count(&self, outcome: Outcome) -> u64 {
        self.transactions.iter().filter(|transaction| transaction.outcome == outcome).count() as u64
    }
}

/// Builds a [`History`] from concurrent tasks. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct TransactionRecorder(Arc<Mutex<History>>);

impl TransactionRecorder {
    /// Records a new transaction, before it sends anything. Returns its number.
    #[must_use]
    pub fn begin(&self, inputs: &[u64]) -> usize {
        let transactions = &mut self.0.lock().transactions;
        transactions.push(TransactionRecord { inputs: inputs.to_vec(), outcome: Outcome::Open });
        transactions.len() - 1
    }

    /// Sets a transaction's outcome. Set [`Outcome::Unknown`] before requesting a commit.
    pub fn set_outcome(&self, transaction: usize, outcome: Outcome) {
        if let Some(transaction) = self.0.lock().transactions.get_mut(transaction) {
            transaction.outcome = outcome;
        }
    }

    /// Records that a reader received a record of the output topic.
    pub fn record_read(&self, reader: &'static str, partition: u32, offset: i64, value: Option<&[u8]>) {
        let output = value.and_then(Output::parse);
        let mut history = self.0.lock();
        let transaction = output.and_then(|output| history.transactions.get(output.transaction));
        let was_open = transaction.is_some_and(|transaction| transaction.outcome == Outcome::Open);
        history.readings.entry(reader).or_default().reads.push(Read { partition, offset, output, was_open });
    }

    /// Records that a reader reached the final end of every partition.
    pub fn complete_reading(&self, reader: &'static str) {
        self.0.lock().readings.entry(reader).or_default().is_complete = true;
    }

    /// Counts an error after which a client continued.
    pub fn record_error(&self, text: String) {
        count_error(&mut self.0.lock().errors, text);
    }

    /// Counts an error or a stall that fails the run.
    pub fn record_failure(&self, text: String) {
        count_error(&mut self.0.lock().failures, text);
    }

    /// Counts the transactions with this outcome so far.
    #[must_use]
    pub fn count(&self, outcome: Outcome) -> u64 {
        self.0.lock().count(outcome)
    }

    /// Removes and returns the history.
    #[must_use]
    pub fn take(&self) -> History {
        std::mem::take(&mut self.0.lock())
    }

    pub(super) fn record_input(&self, input: u64) {
        self.0.lock().inputs.push(input);
    }

    pub(super) fn record_drained(&self) {
        self.0.lock().is_drained = true;
    }
}
