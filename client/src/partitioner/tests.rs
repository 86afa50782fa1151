//! The behavior of the partitioners.

use super::*;

/// The partitions are the results of `consistent_random`, `murmur2` and `fnv1a` in librdkafka 2.17.0, for 7 and 1,000 partitions.
#[test]
fn keys_hash_to_the_same_partitions_as_in_librdkafka() {
    let vectors: [(&[u8], [[u32; 2]; 3]); 7] = [
        (b"a", [[4, 907], [5, 524], [6, 76]]),
        (b"7", [[4, 346], [1, 99], [6, 206]]),
        (b"alice", [[5, 735], [1, 749], [5, 817]]),
        (b"customer-42", [[5, 405], [1, 153], [4, 210]]),
        (b"123456789", [[5, 262], [1, 566], [3, 740]]),
        (b"\x00", [[2, 757], [0, 588], [5, 351]]),
        (b"\xff\xfe\xfd", [[4, 61], [5, 92], [1, 41]]),
    ];
    let partitioners = [Partitioner::crc32(), Partitioner::murmur2(), Partitioner::fnv1a()];
    for (key, expected) in vectors {
        for (partitioner, expected) in partitioners.iter().zip(expected) {
            let found = [7, 1000].map(|partitions| partitioner.hash(key, partitions));
            assert_eq!(found, expected.map(Some), "{partitioner:?} of {key:?}");
        }
    }
}

#[test]
fn only_crc32_treats_an_empty_key_as_none() {
    assert_eq!(Partitioner::crc32().hash(b"", 7), None);
    assert!(Partitioner::murmur2().hash(b"", 7).is_some());
    assert_eq!(Partitioner::fnv1a().hash(b"", 7), Some(2));
}

#[test]
fn custom_partition_must_exist() {
    let partitioner = Partitioner::custom(|_, key, _| key?.first().map(|byte| u32::from(*byte)));
    let choose = |record: Record| partitioner.call_custom(&record, 4);
    assert_eq!(choose(Record::to("t").key("\x03")), Ok(Some(3)));
    assert_eq!(choose(Record::to("t")), Ok(None));
    assert!(matches!(choose(Record::to("t").key("\x04")), Err(ProduceError::InvalidOptions(_))));
}

#[test]
fn sticky_partition_changes_after_one_batch_of_bytes() {
    let mut sticky = StickyPartitioner::default();
    let mut seen = Vec::new();
    for step in 0..12 {
        seen.push(sticky.next(100, 400, 4, |_| true, || step));
    }
    assert_eq!(seen, [0, 0, 0, 0, 1, 1, 1, 1, 0, 0, 0, 0], "random 0, 4 % 4 taken so 1, 8 % 4");
}

#[test]
fn sticky_partitioner_prefers_partitions_with_a_leader() {
    let mut sticky = StickyPartitioner::default();
    assert_eq!(sticky.next(1, 10, 4, |partition| partition == 2, || 0), 2);
    assert_eq!(sticky.next(1, 10, 4, |partition| partition == 3, || 0), 3, "the current one lost its leader");
    assert_eq!(
        StickyPartitioner::default().next(1, 10, 4, |_| false, || 5),
        1,
        "without any leader, any partition is used"
    );
}

#[test]
fn single_partition_is_always_chosen() {
    let mut sticky = StickyPartitioner::default();
    assert!((0..9).all(|step| sticky.next(10, 10, 1, |_| true, || step) == 0));
}
