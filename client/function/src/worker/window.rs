//! The records that a function has read and not committed, and the outcomes that the sandbox has returned for the oldest of them.
//! Does no I/O.
//!
//! Invariant: outcome `i` belongs to input `i`. Each list accepts entries only while it is below its limits, so it exceeds them by
//! at most one entry.

use super::dead_letter::Failed;
use cairn_client::ConsumedRecord;
use cairn_sandbox::Output;
use std::collections::BTreeMap;

/// Under load, the sandbox works on one half of the inputs while a transaction commits the other.
const INPUT_RECORDS_MAX: usize = 32 * 1024;
const INPUT_BYTES_MAX: usize = 8 << 20;
const OUTPUT_BYTES_MAX: usize = 16 << 20;

/// The outputs of one input record, or why it failed.
pub(super) type Outcome = Result<Vec<Output>, Failed>;

/// The uncommitted input records, in the order in which the consumer returned them.
#[derive(Debug, Default)]
pub(super) struct Inputs {
    records: Vec<ConsumedRecord>,
    bytes: usize,
}

impl Inputs {
    pub(super) fn records(&self) -> &[ConsumedRecord] {
        &self.records
    }

    pub(super) fn has_room(&self) -> bool {
        self.records.len() < INPUT_RECORDS_MAX && self.bytes < INPUT_BYTES_MAX
    }

    pub(super) fn push(&mut self, record: ConsumedRecord) {
        self.bytes += input_bytes(&record);
        self.records.push(record);
    }

    pub(super) fn remove_first(&mut self, count: usize) {
        self.bytes -= self.records.drain(..count).map(|record| input_bytes(&record)).sum::<usize>();
    }

    /// Returns each partition's first record after the first `count` records.
    pub(super) fn first_after(&self, count: usize) -> Vec<&ConsumedRecord> {
        let rest = self.records.get(count..).unwrap_or_default();
        let mut firsts = BTreeMap::new();
        for first in rest.chunk_by(|a, b| a.partition == b.partition).filter_map(<[_]>::first) {
            firsts.entry(first.partition).or_insert(first);
        }
        firsts.into_values().collect()
    }
}

/// The outcomes that the sandbox has returned, in order.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    list: Vec<Outcome>,
    bytes: usize,
}

impl Outcomes {
    pub(super) fn list(&self) -> &[Outcome] {
        &self.list
    }

    pub(super) fn has_room(&self) -> bool {
        self.bytes < OUTPUT_BYTES_MAX
    }

    /// Whether the outcomes fill half of their limit, so that a commit would leave the sandbox room to continue.
    pub(super) fn is_half_full(&self) -> bool {
        self.bytes >= OUTPUT_BYTES_MAX / 2
    }

    pub(super) fn push(&mut self, outcome: Outcome) {
        self.bytes += outcome_bytes(&outcome);
        self.list.push(outcome);
    }

    pub(super) fn remove_first(&mut self, count: usize) {
        self.bytes -= self.list.drain(..count).map(|outcome| outcome_bytes(&outcome)).sum::<usize>();
    }

    /// Returns an empty list that has the remaining room of this one. It collects outcomes while this one is borrowed.
    pub(super) fn continuation(&self) -> Self {
        Self { list: Vec::new(), bytes: self.bytes }
    }

    pub(super) fn append(&mut self, mut continuation: Self) {
        self.list.append(&mut continuation.list);
        self.bytes = continuation.bytes;
    }

    /// Lets `change` replace outcomes.
    pub(super) fn modify<T>(&mut self, change: impl FnOnce(&mut [Outcome]) -> T) -> T {
        let result = change(&mut self.list);
        self.bytes = self.list.iter().map(outcome_bytes).sum();
        result
    }
}

fn input_bytes(record: &ConsumedRecord) -> usize {
    let headers = record.headers.iter();
    let headers =
        headers.map(|header| size_of_val(&header) + header.key.len() + length(header.value.as_deref()));
    length(record.key.as_deref()) + length(record.value.as_deref()) + headers.sum::<usize>()
}

/// Returns the memory that an outcome holds.
fn outcome_bytes(outcome: &Outcome) -> usize {
    let memory =
        |output: &Output| size_of::<Output>() + size_of_val(&*output.headers) + payload_bytes(output);
    outcome.as_ref().map_or_else(|failed| failed.reason.len(), |outputs| outputs.iter().map(memory).sum())
}

/// Returns the combined size of an output's key, value and headers.
pub(super) fn payload_bytes(output: &Output) -> usize {
    let headers = output.headers.iter().map(|(name, value)| name.len() + length(value.as_deref()));
    length(output.key.as_deref()) + length(output.value.as_deref()) + headers.sum::<usize>()
}

fn length(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(0, <[u8]>::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_uncommitted_record_of_each_partition_is_found() {
        let mut inputs = Inputs::default();
        for (partition, offset) in [(0, 5), (0, 6), (1, 3), (0, 7), (2, 9), (1, 4)] {
            inputs.push(ConsumedRecord::new("t", partition, offset));
        }
        let offsets =
            |count| inputs.first_after(count).iter().map(|record| record.offset).collect::<Vec<_>>();
        assert_eq!([offsets(1), offsets(4), offsets(6)], [vec![6, 3, 9], vec![4, 9], vec![]]);
    }

    #[test]
    fn continuation_shares_the_limit_and_empty_outputs_count() {
        let output = Output { topic: 0, key: None, value: None, headers: Vec::new() };
        let half = || Ok(vec![output.clone(); OUTPUT_BYTES_MAX / 2 / size_of::<Output>() + 1]);
        let mut outcomes = Outcomes::default();
        outcomes.push(half());
        let mut continuation = outcomes.continuation();
        assert!(continuation.has_room());
        continuation.push(half());
        assert!(!continuation.has_room());
        outcomes.append(continuation);
        outcomes.remove_first(1);
        assert!(outcomes.has_room() && outcomes.is_half_full() && outcomes.list().len() == 1);
    }
}
