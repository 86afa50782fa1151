//! The behavior of the sticky partitioner.

use super::*;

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
