//! Checker tests. Each anomaly planted in a valid history is found without false positives, unknown outcomes may go
//! either way, and large histories are checked quickly.

use super::*;

const PARTITIONS: u32 = 2;

fn id(producer: u32, number: u32) -> RecordId {
    RecordId { producer, number }
}

fn value(id: RecordId) -> Vec<u8> {
    value_of(id, 40)
}

/// A valid history. Two producers alternate and each sends `count` acknowledged records across the partitions. A
/// standalone consumer reads everything, and so do two group members, one after the other.
fn valid_history(count: u32) -> History {
    let recorder = Recorder::default();
    let mut standalone: Vec<_> =
        (0..PARTITIONS).map(|p| Reading::begin(Reader::Standalone(0), p, 0)).collect();
    let mut grouped = standalone.clone();
    grouped.iter_mut().for_each(|reading| reading.reader = Reader::Member(0));
    for number in 0..count {
        let partition = number % PARTITIONS;
        for producer in 0..2 {
            let id = id(producer, number);
            let offset = i64::from(number / PARTITIONS * 2 + producer);
            let value = value(id);
            let send =
                recorder.record_send(id, Route::Partition(partition), digest(Some(b"key"), Some(&value)));
            recorder.record_outcome(send, Outcome::Acknowledged { partition, offset });
            let index = usize::try_from(partition).unwrap();
            standalone[index].record_read(offset, Some(b"key"), Some(&value));
            standalone[index].record_high_watermark(offset + 1);
            if number == count / 4 * 2 && producer == 1 && partition == 0 {
                let next = Reading::begin(Reader::Member(1), 0, offset);
                recorder.record_commit(0, offset);
                recorder.add_reading(std::mem::replace(&mut grouped[index], next));
                recorder.record_resume(0, offset);
            }
            grouped[index].record_read(offset, Some(b"key"), Some(&value));
        }
    }
    for partition in 0..PARTITIONS {
        let known = recorder.known_end(partition);
        recorder.record_end(partition, known, known);
    }
    standalone.into_iter().chain(grouped).for_each(|reading| recorder.add_reading(reading));
    recorder.take()
}

/// The standalone consumer's reading of partition 0.
fn standalone_reading(history: &mut History) -> &mut Reading {
    history.readings.iter_mut().find(|reading| reading.reader == Reader::Standalone(0)).unwrap()
}

fn send_of(history: &mut History, id: RecordId) -> &mut Send {
    history.sends.iter_mut().find(|send| send.id == id).unwrap()
}

/// Changes what every reader saw at (0, offset).
fn change_all_reads(history: &mut History, offset: i64, change: impl Fn(&mut Reading, usize)) {
    for reading in history.readings.iter_mut().filter(|reading| reading.partition == 0) {
        if let Some(index) = reading.seen.iter().position(|seen| seen.offset == offset) {
            change(reading, index);
        }
    }
}

#[test]
fn a_good_history_has_no_anomaly() {
    assert_eq!(check(&valid_history(6)), []);
    assert_eq!(check(&History::default()), []);
}

#[test]
fn a_lost_write_is_found() {
    let mut history = valid_history(6);
    change_all_reads(&mut history, 5, |reading, index| {
        reading.seen.remove(index);
    });
    assert_eq!(check(&history), [Anomaly::LostWrite { id: id(1, 4), acknowledged: (0, 5) }]);
}

#[test]
fn acknowledged_record_that_no_consumer_reached_is_found() {
    let mut history = valid_history(6);
    change_all_reads(&mut history, 5, |reading, index| {
        reading.seen.remove(index);
        reading.read_to = 5;
        reading.ends.clear();
    });
    assert_eq!(check(&history), [Anomaly::Unseen { id: id(1, 4), acknowledged: (0, 5) }]);
    history.readings.retain(|reading| reading.partition != 0);
    let unseen = check(&history);
    assert!(unseen.len() == 6 && unseen.iter().all(|found| found.name() == "unseen"), "{unseen:?}");
}

#[test]
fn duplicate_is_found_even_with_an_unknown_outcome() {
    let mut history = valid_history(6);
    // A retry that was appended again, at the end.
    let again = ReadRecord { offset: 6, ..standalone_reading(&mut history).seen[5] };
    standalone_reading(&mut history).seen.push(again);
    let duplicate = Anomaly::Duplicate { id: id(1, 4), first: (0, 5), second: (0, 6) };
    assert_eq!(check(&history), std::slice::from_ref(&duplicate));
    send_of(&mut history, id(1, 4)).outcome = Outcome::Unknown;
    assert_eq!(check(&history), [duplicate]);
}

#[test]
fn a_phantom_is_found() {
    let mut history = valid_history(6);
    change_all_reads(&mut history, 2, |reading, index| reading.seen[index].digest ^= 1);
    assert_eq!(check(&history), [Anomaly::Phantom { position: (0, 2), id: Some(id(0, 2)) }]);
    let mut history = valid_history(6);
    standalone_reading(&mut history).record_read(6, None, Some(&value(id(7, 7))));
    assert_eq!(check(&history), [Anomaly::Phantom { position: (0, 6), id: Some(id(7, 7)) }]);
    let mut history = valid_history(6);
    standalone_reading(&mut history).record_read(6, None, Some(b"zeros"));
    assert_eq!(check(&history), [Anomaly::Phantom { position: (0, 6), id: None }]);
}

#[test]
fn a_misrouted_record_is_found() {
    let mut history = valid_history(6);
    send_of(&mut history, id(1, 4)).route = Route::Partition(1);
    assert_eq!(check(&history), [Anomaly::Misrouted { id: id(1, 4), position: (0, 5), expected: 1 }]);
    let mut history = valid_history(6);
    for number in [2, 3, 4] {
        send_of(&mut history, id(1, number)).route = Route::Key(9);
    }
    assert_eq!(check(&history), [Anomaly::Misrouted { id: id(1, 3), position: (1, 3), expected: 0 }]);
}

#[test]
fn an_offset_that_holds_two_records_is_found() {
    let mut history = valid_history(6);
    send_of(&mut history, id(1, 4)).outcome = Outcome::Unknown;
    // One consumer received a different record at this offset than the others.
    let other = value(id(0, 4));
    let seen = &mut standalone_reading(&mut history).seen[5];
    seen.id = identify(&other);
    seen.digest = digest(Some(b"key"), Some(&other));
    let found = check(&history);
    let expected = Anomaly::InconsistentOffset { position: (0, 5), ids: [Some(id(0, 4)), Some(id(1, 4))] };
    assert!(found.contains(&expected), "{found:?}");
}

#[test]
fn two_acknowledgements_of_one_offset_are_found() {
    let mut history = valid_history(6);
    send_of(&mut history, id(0, 2)).outcome = Outcome::Acknowledged { partition: 0, offset: 3 };
    let expected = Anomaly::InconsistentOffset { position: (0, 3), ids: [Some(id(0, 2)), Some(id(1, 2))] };
    assert!(check(&history).contains(&expected), "{:?}", check(&history));
}

#[test]
fn a_producers_records_out_of_order_are_found() {
    let mut history = valid_history(6);
    for (number, offset) in [(2, 4), (4, 2)] {
        send_of(&mut history, id(0, number)).outcome = Outcome::Acknowledged { partition: 0, offset };
        let value = value(id(0, number));
        change_all_reads(&mut history, offset, |reading, index| {
            reading.seen[index].id = identify(&value);
            reading.seen[index].digest = digest(Some(b"key"), Some(&value));
        });
    }
    let expected = Anomaly::NonMonotonicSend { earlier: (id(0, 2), (0, 4)), later: (id(0, 4), (0, 2)) };
    assert_eq!(check(&history), [expected]);
}

#[test]
fn a_poll_that_skips_is_found() {
    let mut history = valid_history(6);
    standalone_reading(&mut history).seen.remove(2);
    standalone_reading(&mut history).ends.clear();
    assert_eq!(check(&history), [Anomaly::PollSkip { consumer: 0, after: (0, 1), next: (0, 3) }]);
    let mut history = valid_history(6);
    standalone_reading(&mut history).seen.remove(0);
    standalone_reading(&mut history).ends.clear();
    assert_eq!(check(&history), [Anomaly::PollSkip { consumer: 0, after: (0, -1), next: (0, 1) }]);
}

#[test]
fn a_poll_that_goes_back_is_found() {
    let mut history = valid_history(6);
    standalone_reading(&mut history).seen.swap(2, 3);
    standalone_reading(&mut history).ends.clear();
    let back = Anomaly::NonMonotonicPoll { consumer: 0, after: (0, 3), next: (0, 2) };
    assert!(check(&history).contains(&back), "{:?}", check(&history));
}

#[test]
fn a_gap_between_two_members_of_the_group_is_found() {
    let mut history = valid_history(6);
    let second = history.readings.iter_mut().find(|reading| reading.reader == Reader::Member(1)).unwrap();
    let began = second.from;
    second.from += 1;
    second.seen.remove(0);
    let skip = Anomaly::PollSkip { consumer: 1, after: (0, began - 1), next: (0, began + 1) };
    assert_eq!(check(&history), [skip]);
}

#[test]
fn a_definite_failure_that_is_present_is_found() {
    let mut history = valid_history(6);
    send_of(&mut history, id(0, 0)).outcome = Outcome::Failed;
    assert_eq!(check(&history), [Anomaly::AbortedRead { id: id(0, 0), position: (0, 0) }]);
}

#[test]
fn read_above_the_high_watermark_is_found() {
    let mut history = valid_history(6);
    standalone_reading(&mut history).ends[5].1 = 5;
    assert_eq!(check(&history), [Anomaly::PrecommittedRead { consumer: 0, position: (0, 5), end: 5 }]);
}

#[test]
fn high_watermark_regression_is_found() {
    let mut history = valid_history(6);
    history.ends[0].actual -= 1;
    assert_eq!(check(&history), [Anomaly::EndRegress { partition: 0, known: 6, actual: 5 }]);
    let mut history = valid_history(6);
    standalone_reading(&mut history).ends.push((6, 3));
    assert_eq!(check(&history), [Anomaly::EndRegress { partition: 0, known: 6, actual: 3 }]);
}

#[test]
fn commit_regression_is_found() {
    let mut history = valid_history(6);
    history.resumed[0].known += 1;
    let ObservedOffset { partition, known, actual } = history.resumed[0];
    assert_eq!(check(&history), [Anomaly::CommitRegress { partition, known, actual }]);
}

#[test]
fn record_with_unknown_outcome_may_be_present_or_absent() {
    let mut history = valid_history(6);
    send_of(&mut history, id(1, 4)).outcome = Outcome::Unknown;
    assert_eq!(check(&history), []);
    change_all_reads(&mut history, 5, |reading, index| {
        reading.seen.remove(index);
    });
    assert_eq!(check(&history), []);
}

#[test]
fn anomaly_has_a_name_and_a_message() {
    let lost = Anomaly::LostWrite { id: id(1, 4), acknowledged: (0, 5) };
    assert_eq!(lost.name(), "lost-write");
    assert_eq!(lost.to_string(), "record 4 of producer 1 was acknowledged at 0/5 but is missing");
}

#[test]
fn large_history_is_checked() {
    let mut history = valid_history(100_000);
    standalone_reading(&mut history).seen.remove(70_000);
    standalone_reading(&mut history).ends.clear();
    assert_eq!(check(&history).len(), 1);
}

#[test]
fn only_intact_generated_values_are_identified() {
    for bytes in [0, 5, 40, 1000] {
        assert_eq!(identify(&value_of(id(3, 1_000_007), bytes)), Some(id(3, 1_000_007)));
    }
    let mut value = value_of(id(3, 9), 100);
    for index in 0..value.len() {
        value[index] ^= 1;
        assert_ne!(identify(&value), Some(id(3, 9)), "byte {index}");
        value[index] ^= 1;
    }
    assert_eq!(identify(b"hello"), None);
    assert_eq!(identify(b""), None);
}
