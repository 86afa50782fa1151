//! Benchmarks the record batch codec: the cost of a batch of 1 KiB records for a producer, a broker and a consumer.
#![expect(clippy::expect_used, reason = "a benchmark that cannot go on ends")]

use cairn_proto::record::{Batch, BatchBuilder, BatchOptions, Compression, DecompressLimit, HEADER_BYTES};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use rand::Rng as _;
use std::hint::black_box;

const RECORD_BYTES: usize = 1024;
const RECORDS_IN_64_KIB: usize = 63;
const LIMIT: DecompressLimit = DecompressLimit { bytes_max: 1 << 20 };

fn build(value: &[u8], records: usize, compression: Compression) -> Batch {
    let capacity_bytes = HEADER_BYTES + records * (RECORD_BYTES + 32);
    let mut builder =
        BatchBuilder::new(BatchOptions { compression, capacity_bytes, ..BatchOptions::default() });
    for _ in 0..records {
        builder.append(1_700_000_000_000, None, Some(value), &[]).expect("room");
    }
    Batch::parse(builder.finish().expect("records")).expect("a batch")
}

fn codec(criterion: &mut Criterion) {
    let mut random = [0; RECORD_BYTES];
    rand::rng().fill_bytes(&mut random);
    measure(criterion, "record_codec", || build(&random, RECORDS_IN_64_KIB, Compression::None));
    measure(criterion, "one record", || build(&random, 1, Compression::None));
    let words = b"stones cairn path river 0123456789 ";
    let text: Vec<u8> = words.iter().copied().cycle().take(RECORD_BYTES).collect();
    for compression in Compression::ALL {
        let name = format!("1,000 text records, {compression}");
        measure(criterion, &name, || build(&text, 1000, compression));
    }
}

/// Throughput counts the uncompressed values.
fn measure(criterion: &mut Criterion, name: &str, build: impl Fn() -> Batch) {
    let batch = build();
    let records = u64::try_from(batch.header().record_count).expect("a count");
    let mut group = criterion.benchmark_group(name);
    group.throughput(Throughput::Bytes(records * RECORD_BYTES as u64));
    group.bench_function("build", |bencher| bencher.iter(&build));
    group.bench_function("validate", |bencher| {
        bencher.iter(|| batch.validate_produced(LIMIT).expect("valid"))
    });
    group.bench_function("stamp", |bencher| bencher.iter(|| black_box(batch.stamp(7, 1, None))));
    group.bench_function("stamp with append time", |bencher| {
        bencher.iter(|| black_box(batch.stamp(7, 1, Some(1))));
    });
    group.bench_function("read", |bencher| {
        bencher.iter(|| {
            for record in batch.records(LIMIT).expect("within the limit") {
                black_box(record.expect("sound"));
            }
        });
    });
    group.finish();
}

criterion_group!(benches, codec);
criterion_main!(benches);
