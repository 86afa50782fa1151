//! Finds the anomalies in the history of a transactional workload. A pure function.
//!
//! Offsets that commit without their records show as lost inputs, and records that commit without their offsets show as
//! duplicates. Transactions may interleave in a partition, so their order is not checked.

use super::history::{History, Outcome, Output, Read, Reading};
use std::collections::{BTreeMap, BTreeSet};

/// The kinds of anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AnomalyKind {
    /// A reader received a record of an aborted transaction.
    AbortedRead,
    /// A reader received a record before its transaction's commit was requested.
    UncommittedRead,
    /// A reader received a record that no transaction wrote.
    UnexpectedRecord,
    /// A reader received some of a transaction's records, but not all.
    TornTransaction,
    /// A reader received no record of a transaction whose commit was acknowledged.
    LostTransaction,
    /// The group committed an offset after an input, but a reader received no output for it.
    LostInput,
    /// A reader received an input's output more than once.
    Duplicate,
}

impl AnomalyKind {
    /// Returns the name in all output formats.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::AbortedRead => "aborted-read",
            Self::UncommittedRead => "uncommitted-read",
            Self::UnexpectedRecord => "unexpected-record",
            Self::TornTransaction => "torn-transaction",
            Self::LostTransaction => "lost-transaction",
            Self::LostInput => "lost-input",
            Self::Duplicate => "duplicate",
        }
    }
}

/// One violation of the guarantees of transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anomaly {
    /// The kind of violation.
    pub kind: AnomalyKind,
    /// The reader, the transaction and the records involved.
    pub description: String,
}

/// Returns all anomalies. Each reader is checked by itself, and only a complete reading can show that records are missing.
#[must_use]
pub fn check(history: &History) -> Vec<Anomaly> {
    let written = history.transactions.iter().enumerate();
    let written: BTreeSet<Output> =
        written.flat_map(|(number, record)| Output::all(number, &record.inputs)).collect();
    let mut anomalies = Vec::new();
    for (reader, reading) in &history.readings {
        let mut report = |kind, text: String| {
            anomalies.push(Anomaly { kind, description: format!("the {reader} reader {text}") });
        };
        let received = check_reads(history, &written, reading, &mut report);
        if reading.is_complete {
            check_completeness(history, &received, &mut report);
        }
    }
    anomalies
}

/// Checks each received record. Returns the outputs among them.
fn check_reads(
    history: &History,
    written: &BTreeSet<Output>,
    reading: &Reading,
    report: &mut impl FnMut(AnomalyKind, String),
) -> BTreeSet<Output> {
    let mut received = BTreeSet::new();
    let mut first_reads: BTreeMap<(u64, u32), (usize, u32, i64)> = BTreeMap::new();
    for &Read { partition, offset, output, was_open } in &reading.reads {
        let Some(output) = output.filter(|output| written.contains(output)) else {
            report(
                AnomalyKind::UnexpectedRecord,
                format!("received {partition}/{offset}, which no transaction wrote"),
            );
            continue;
        };
        received.insert(output);
        let Output { transaction, input, copy } = output;
        let text = |rest: &str| format!("received {partition}/{offset} of transaction {transaction}{rest}");
        if history.transactions.get(transaction).is_some_and(|record| record.outcome == Outcome::Aborted) {
            report(AnomalyKind::AbortedRead, text(", which was aborted"));
            continue;
        }
        if was_open {
            report(AnomalyKind::UncommittedRead, text(" before its commit was requested"));
        }
        if let Some((earlier, partition, offset)) =
            first_reads.insert((input, copy), (transaction, partition, offset))
        {
            let rest = format!(" for input {input}, after {partition}/{offset} of transaction {earlier}");
            report(AnomalyKind::Duplicate, text(&rest));
        }
    }
    received
}

fn check_completeness(
    history: &History,
    received: &BTreeSet<Output>,
    report: &mut impl FnMut(AnomalyKind, String),
) {
    for (number, record) in history.transactions.iter().enumerate() {
        let total = Output::all(number, &record.inputs).count();
        let seen = Output::all(number, &record.inputs).filter(|output| received.contains(output)).count();
        let text = || {
            format!("received {seen} of the {total} records of transaction {number} ({:?})", record.outcome)
        };
        match record.outcome {
            // Any record of an aborted transaction was already reported.
            Outcome::Aborted => {}
            _ if seen == total => {}
            _ if seen > 0 => report(AnomalyKind::TornTransaction, text()),
            Outcome::Committed => report(AnomalyKind::LostTransaction, text()),
            Outcome::Open | Outcome::Unknown => {}
        }
    }
    if history.is_drained {
        let processed: BTreeSet<u64> = received.iter().map(|output| output.input).collect();
        for input in history.inputs.iter().filter(|input| !processed.contains(input)) {
            report(AnomalyKind::LostInput, format!("received no output for input {input}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AnomalyKind::*, *};
    use crate::transaction_workload::TransactionRecorder;

    /// Runs a transaction to its outcome, then lets the reader receive its first `visible` records.
    fn run(recorder: &TransactionRecorder, inputs: &[u64], outcome: Outcome, visible: usize) -> usize {
        let number = recorder.begin(inputs);
        recorder.set_outcome(number, outcome);
        for (offset, output) in (0..).zip(Output::all(number, inputs).take(visible)) {
            recorder.record_read("test", output.partition(2), offset, Some(output.value().as_bytes()));
        }
        number
    }

    /// Checks a finished run in which inputs 1 and 2 were acknowledged.
    fn kinds(transactions: impl FnOnce(&TransactionRecorder)) -> Vec<AnomalyKind> {
        let recorder = TransactionRecorder::default();
        [1, 2].into_iter().for_each(|input| recorder.record_input(input));
        transactions(&recorder);
        recorder.record_drained();
        recorder.complete_reading("test");
        let kinds: BTreeSet<_> = check(&recorder.take()).iter().map(|anomaly| anomaly.kind).collect();
        kinds.into_iter().collect()
    }

    /// Like [`kinds`], for transactions that each process both inputs.
    fn kinds_of(transactions: &[(Outcome, usize)]) -> Vec<AnomalyKind> {
        kinds(|recorder| {
            transactions.iter().for_each(|(outcome, visible)| _ = run(recorder, &[1, 2], *outcome, *visible))
        })
    }

    #[test]
    fn retries_after_aborts_and_unknown_outcomes_are_legal() {
        assert_eq!(kinds_of(&[(Outcome::Aborted, 0), (Outcome::Open, 0), (Outcome::Committed, 4)]), []);
        assert_eq!(kinds_of(&[(Outcome::Unknown, 0), (Outcome::Unknown, 4)]), []);
    }

    #[test]
    fn aborted_read_is_found() {
        assert_eq!(kinds_of(&[(Outcome::Aborted, 1), (Outcome::Committed, 4)]), [AbortedRead]);
    }

    #[test]
    fn read_before_the_commit_request_is_found() {
        let found = kinds(|recorder| {
            recorder.set_outcome(run(recorder, &[1, 2], Outcome::Open, 4), Outcome::Committed)
        });
        assert_eq!(found, [UncommittedRead]);
    }

    #[test]
    fn torn_transaction_is_found_whatever_its_producer_knows() {
        assert_eq!(kinds_of(&[(Outcome::Committed, 3)]), [TornTransaction]);
        assert_eq!(kinds_of(&[(Outcome::Unknown, 3)]), [TornTransaction]);
    }

    #[test]
    fn lost_transaction_is_found_even_if_its_inputs_are_processed_again() {
        assert_eq!(kinds_of(&[(Outcome::Committed, 0), (Outcome::Committed, 4)]), [LostTransaction]);
    }

    #[test]
    fn offsets_that_commit_without_records_are_a_loss() {
        assert_eq!(kinds(|recorder| _ = run(recorder, &[2], Outcome::Committed, 2)), [LostInput]);
    }

    #[test]
    fn records_that_commit_without_offsets_are_duplicates() {
        assert_eq!(kinds_of(&[(Outcome::Unknown, 4), (Outcome::Committed, 4)]), [Duplicate]);
    }

    #[test]
    fn record_that_no_transaction_wrote_is_found() {
        for value in ["noise", "0 9 0", "5 1 0"] {
            let found = kinds(|recorder| {
                run(recorder, &[1, 2], Outcome::Committed, 4);
                recorder.record_read("test", 0, 9, Some(value.as_bytes()));
            });
            assert_eq!(found, [UnexpectedRecord], "{value}");
        }
    }

    #[test]
    fn incomplete_reading_shows_no_loss() {
        let recorder = TransactionRecorder::default();
        run(&recorder, &[1, 2], Outcome::Committed, 1);
        assert_eq!(check(&recorder.take()), []);
    }
}
