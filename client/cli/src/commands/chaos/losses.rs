//! Counts the lost and repeated records of each fault, by comparing the sends with what the final consumer read.

use cairn_checker::{
    history::{History, Outcome, Reader, RecordId},
    workload::FINAL_CONSUMER,
};
use std::collections::HashMap;

/// The damage to the records that were sent during one fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Losses {
    /// Acknowledged records that the final consumer did not receive.
    pub(super) lost: u64,
    /// Records that the final consumer received more than once.
    pub(super) repeated: u64,
}

/// Returns one entry per fault. `starts` holds the index of each fault's first send, in ascending order. Earlier sends count
/// toward the first fault.
pub(super) fn by_fault(history: &History, starts: &[u64]) -> Vec<Losses> {
    let mut copies: HashMap<RecordId, u32> = HashMap::new();
    let readings =
        history.readings.iter().filter(|reading| reading.reader == Reader::Standalone(FINAL_CONSUMER));
    for id in readings.flat_map(|reading| &reading.seen).filter_map(|record| record.id) {
        *copies.entry(id).or_default() += 1;
    }
    let mut faults = vec![Losses::default(); starts.len()];
    for (index, send) in (0..).zip(&history.sends) {
        let fault = starts.partition_point(|start| *start <= index).saturating_sub(1);
        let Some(losses) = faults.get_mut(fault) else { break };
        match copies.get(&send.id) {
            None => losses.lost += u64::from(matches!(send.outcome, Outcome::Acknowledged { .. })),
            Some(count) => losses.repeated += u64::from(*count > 1),
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_checker::history::{Reading, Route, Send, value_of};

    #[test]
    fn losses_belong_to_the_fault_during_which_the_record_was_sent() {
        let id = |number| RecordId { producer: 0, number };
        let send = |number: u32| {
            let acknowledged = Outcome::Acknowledged { partition: 0, offset: number.into() };
            let outcome = if number == 5 { Outcome::Unknown } else { acknowledged };
            Send { id: id(number), route: Route::Partition(0), digest: 0, outcome }
        };
        let reading = |reader, numbers: &[u32]| {
            let mut reading = Reading::begin(Reader::Standalone(reader), 0, 0);
            for (offset, number) in (0..).zip(numbers) {
                reading.record_read(offset, None, Some(&value_of(id(*number), 20)));
            }
            reading
        };
        // The first consumer saw records 0 and 4 before they were lost. Record 5 was never acknowledged.
        let readings = vec![reading(0, &[0, 1, 2, 3, 4]), reading(FINAL_CONSUMER, &[1, 2, 3, 3])];
        let history = History { sends: (0..6).map(send).collect(), readings, ..History::default() };
        let counts: Vec<_> =
            by_fault(&history, &[1, 3, 5]).iter().map(|fault| (fault.lost, fault.repeated)).collect();
        assert_eq!(counts, [(1, 0), (1, 1), (0, 0)]);
        assert_eq!(by_fault(&history, &[]), []);
    }
}
