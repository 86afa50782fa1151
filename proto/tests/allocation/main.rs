//! Counts the codecs' allocations. The counts are per thread, so other tests and the test runner do not affect them.

#![cfg(test)]

mod batch;
mod kafka;

/// What a call allocated. Growing a buffer counts as a new allocation of its full size.
#[derive(Debug)]
struct Allocated {
    count: u64,
    bytes: usize,
}

fn measure<T>(call: impl FnOnce() -> T) -> (T, Allocated) {
    let mut result = None;
    let counts = allocation_counter::measure(|| result = Some(call()));
    (result.unwrap(), Allocated { count: counts.count_total, bytes: counts.bytes_total.try_into().unwrap() })
}

#[test]
fn allocations_are_counted() {
    let (_buffer, spent) = measure(|| std::hint::black_box(vec![1_u8; 100]));
    assert_eq!((spent.count, spent.bytes), (1, 100));
}
