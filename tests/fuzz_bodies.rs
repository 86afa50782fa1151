//! Runs the fuzz targets in `tests/fuzz` on a bounded number of inputs: arbitrary bytes and mutated valid bytes. Each
//! target asserts its own invariants. These tests also limit its time and memory.

#![cfg(test)]

use cairn_broker::{disk::fuzz::small_file, metadata, storage};
use cairn_proto::{
    fuzz, kafka,
    kafka::{ApiKey, RequestBody, ResponseBody},
    record::{BatchBuilder, BatchOptions, Compression},
};
use parking_lot::Mutex;
use proptest::{
    collection::vec,
    prelude::*,
    test_runner::{Config, RngSeed, TestRunner},
};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::{
    alloc::System,
    cell::Cell,
    fs,
    path::Path,
    time::{Duration, Instant},
};

#[global_allocator]
static GLOBAL: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

fn any_bytes() -> impl Strategy<Value = Vec<u8>> {
    // `prop_oneof!` would clone the random number generator for every byte.
    let biased = |[kind, byte]: [u8; 2]| [byte, 0, 0xff, byte % 16][usize::from(kind % 4)];
    vec(any::<u16>(), 0..600)
        .prop_map(move |pairs| pairs.into_iter().map(u16::to_le_bytes).map(biased).collect())
}

fn valid_batch() -> impl Strategy<Value = Vec<u8>> {
    let record = (any::<u32>(), proptest::option::of(vec(any::<u8>(), 0..40)));
    (prop::sample::select(CODECS.to_vec()), vec(record, 1..20)).prop_map(|(compression, records)| {
        let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
        for (timestamp, value) in records {
            builder
                .append(i64::from(timestamp), None, value.as_deref(), &[("key", Some(&b"value"[..]))])
                .expect("fits");
        }
        builder.finish().expect("encodes").to_vec()
    })
}

type Mutations = Vec<(prop::sample::Index, u8)>;

fn mutate(mut bytes: Vec<u8>, mutations: Mutations) -> Vec<u8> {
    for (index, value) in mutations {
        let index = index.index(bytes.len());
        bytes[index] = value;
    }
    bytes
}

fn mutations() -> impl Strategy<Value = Mutations> {
    vec((any::<prop::sample::Index>(), any::<u8>()), 0..8)
}

/// No body allocates more than this altogether, whatever counts and lengths its few bytes declare.
const ALLOCATED_BYTES_MAX: usize = 16 << 20;
/// Generous, because the machine may be busy.
const TARGET_TIME_MAX: Duration = Duration::from_secs(2);
const CASES: u32 = 3000;

/// Generates the inputs for a Kafka message: its API, its version, and the bytes that determine its content.
fn kafka_choices() -> impl Strategy<Value = (ApiKey, prop::sample::Index, Vec<u8>)> {
    (prop::sample::select(ApiKey::ALL.to_vec()), any::<prop::sample::Index>(), vec(any::<u8>(), 0..200))
}

/// The frame of a Kafka request without its length, perhaps with some bytes changed.
fn kafka_request_frame() -> impl Strategy<Value = Vec<u8>> {
    (kafka_choices(), mutations()).prop_map(|((api, version, entropy), mutations)| {
        let version = *version.get(&api.served().collect::<Vec<_>>());
        let body = RequestBody::sample(api, version, &entropy).expect("a served version");
        let frame = body.frame(1, Some("client"), version).expect("encodes");
        mutate(frame.chunks().flatten().copied().skip(4).collect(), mutations)
    })
}

/// Generates a response frame in the same way, preceded by two bytes that select its API and version.
fn kafka_response_frame() -> impl Strategy<Value = Vec<u8>> {
    (kafka_choices(), mutations()).prop_map(|((api, version, entropy), mutations)| {
        let versions = api.served().collect::<Vec<_>>();
        let chosen = version.index(versions.len());
        let body = ResponseBody::sample(api, versions[chosen], &entropy).expect("a served version");
        let frame = body.frame(1, versions[chosen]).expect("encodes");
        let api = ApiKey::ALL.iter().position(|other| *other == api).expect("it is one of them");
        let choice = [api, chosen].map(|number| u8::try_from(number).expect("few"));
        let content = mutate(frame.chunks().flatten().copied().skip(4).collect(), mutations);
        [&choice[..], &content].concat()
    })
}

/// Held while cases run, so that no other test allocates while allocations are counted.
static SERIAL: Mutex<()> = Mutex::new(());

/// Checks a target that returns whether its input decoded. Enough inputs must decode, or the target is not exercised.
fn check_decoding<S: Strategy>(inputs: S, target: impl Fn(S::Value) -> bool) {
    let decoded = Cell::new(0);
    check(inputs, |input| decoded.set(decoded.get() + u32::from(target(input))));
    assert!(decoded.get() > CASES / 40, "only {} of {CASES} inputs were decoded", decoded.get());
}

fn check<S: Strategy>(inputs: S, target: impl Fn(S::Value)) {
    check_with(Config::with_cases(CASES), inputs, target);
}

fn check_with<S: Strategy>(config: Config, inputs: S, target: impl Fn(S::Value)) {
    let _serial = SERIAL.lock();
    let config = Config { failure_persistence: None, ..config };
    let outcome = TestRunner::new(config).run(&inputs, |input| {
        let started = Instant::now();
        let region = Region::new(GLOBAL);
        target(input);
        let elapsed = started.elapsed();
        let allocated_bytes = region.change().bytes_allocated;
        prop_assert!(allocated_bytes <= ALLOCATED_BYTES_MAX, "{allocated_bytes} bytes allocated");
        prop_assert!(elapsed <= TARGET_TIME_MAX, "{elapsed:?}");
        Ok(())
    });
    if let Err(failure) = outcome {
        panic!("{failure}");
    }
}

/// Returns up to the first 20,000 bytes of a data file that an earlier build wrote. The fixture omits trailing zeros
/// and records each file's length.
fn fixture_file(name: &str) -> Vec<u8> {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/data-v1");
    let read = |path: &Path| fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let lengths = String::from_utf8(read(&fixture.join("lengths.txt"))).expect("text");
    let length = lengths.lines().find_map(|line| line.strip_suffix(name)?.trim().parse().ok());
    let mut content = read(&fixture.join(name));
    content.resize(length.unwrap_or_else(|| panic!("lengths.txt has no {name}")), 0);
    content.truncate(20_000);
    content
}

/// Any bytes, and valid bytes with some of them changed and perhaps the end cut off.
fn any_bytes_or(valid: Vec<u8>) -> impl Strategy<Value = Vec<u8>> {
    let truncation = prop_oneof![2 => Just(0), 1 => 0..valid.len()];
    let mutated = (Just(valid), mutations(), truncation).prop_map(|(mut bytes, mutations, truncation)| {
        bytes.truncate(bytes.len() - truncation);
        mutate(bytes, mutations)
    });
    prop_oneof![any_bytes(), mutated]
}

#[test]
fn batch() {
    check(any_bytes(), |bytes| fuzz::batch(&bytes));
}

#[test]
fn batch_of_valid_bytes() {
    check((valid_batch(), mutations()), |(bytes, mutations)| fuzz::batch(&mutate(bytes, mutations)));
}

#[test]
fn records() {
    let codec = prop::sample::select(CODECS.to_vec());
    check((codec, any_bytes()), |(codec, bytes)| fuzz::records(codec, &bytes));
}

#[test]
fn records_of_valid_bytes() {
    check((valid_batch(), mutations()), |(bytes, mutations)| {
        let codec = CODECS[usize::from(bytes[22] & 7)];
        fuzz::records(codec, &mutate(bytes[61..].to_vec(), mutations));
    });
}

#[test]
fn protobuf_request() {
    check(any_bytes(), |bytes| fuzz::protobuf_request(&bytes));
}

#[test]
fn kafka_request() {
    check_decoding(prop_oneof![any_bytes(), kafka_request_frame()], |bytes| kafka::fuzz::request(&bytes));
}

#[test]
fn kafka_response() {
    check_decoding(prop_oneof![any_bytes(), kafka_response_frame()], |bytes| kafka::fuzz::response(&bytes));
}

#[test]
fn kafka_sampled() {
    check(any_bytes(), |bytes| kafka::fuzz::sampled(&bytes));
}

#[test]
fn kafka_client_response() {
    use cairn_kafka_client::fuzz::{response, sample_response};
    let inputs = (vec(any::<u8>(), 2..200), mutations())
        .prop_map(|(entropy, mutations)| mutate(sample_response(&entropy).expect("encodes"), mutations));
    check_decoding(inputs, |bytes| response(&bytes));
}

#[test]
fn kafka_client_payload() {
    let batches =
        (valid_batch(), mutations()).prop_map(|(bytes, mutations)| mutate(bytes.repeat(2), mutations));
    check(prop_oneof![any_bytes(), batches], |bytes| cairn_kafka_client::fuzz::payload(&bytes));
}

#[test]
fn kafka_client_settings() {
    let properties = b"# comment\nbootstrap.servers=a:1,[::1]:2\nsasl.mechanism : PLAIN\r\n\
        sasl.jaas.config=a.Module required \\\n username=\"\\u00e9\" password='\\\\101' extension_a=b;";
    let store = include_bytes!("../client/kafka/fixtures/test-keystore.jks");
    let inputs = prop_oneof![any_bytes_or(properties.to_vec()), any_bytes_or(store.to_vec())];
    check(inputs, |bytes| cairn_kafka_client::fuzz::settings(&bytes));
}

#[test]
fn table_manifest() {
    use cairn_table::iceberg::fuzz::{manifests, samples};
    for sample in samples() {
        check_decoding(any_bytes_or(sample), |bytes| manifests(&bytes));
    }
}

/// A worker keeps its tables within `--table-memory` by the figure that their writers report.
#[test]
fn table_writer_reports_its_memory_and_keeps_little_of_wide_deep_and_huge_records() {
    use cairn_client::ConsumedRecord;
    use cairn_table::rows::{Format, Options, Writer};
    const SLACK_BYTES: usize = 4 << 20;
    let _serial = SERIAL.lock();
    let wide: Vec<_> = (0..990).map(|index| format!(r#""f{index}":1"#)).collect();
    let values = [
        (format!("{{{}}}", wide.join(",")), 1),
        (r#"{"f1":2}"#.to_owned(), 20_000),
        (format!(r#"{{"deep":{}"#, "[".repeat(1 << 20)), 2),
        (format!(r#"{{"huge":"{}"}}"#, "x".repeat(9 << 20)), 3),
        ("x".repeat(40 << 20), 1),
    ];
    let values = values.map(|(value, count)| (bytes::Bytes::from(value), count));
    let region = Region::new(GLOBAL);
    let options = Options { format: Format::Json, columns: Vec::new() };
    let mut writer = Writer::new(&options, &Default::default(), 0).expect("the table is new");
    for (value, count) in &values {
        let mut record = ConsumedRecord::new("t", 0, 0);
        record.timestamp_ms = 0;
        record.value = Some(value.clone());
        for _ in 0..*count {
            let _ = writer.append_large(&record).expect("no record stops the writer");
            let change = region.change();
            let held = change.bytes_allocated.saturating_sub(change.bytes_deallocated);
            let reported = writer.memory_bytes();
            assert!(
                held <= reported + SLACK_BYTES && reported <= 24 << 20,
                "{held} held, {reported} reported"
            );
        }
    }
    assert_eq!(writer.rows(), 20_007);
}

#[test]
fn journal_frame() {
    let mut head = fixture_file("data/journal/0001.journal");
    // The first commit groups start after the two header pages.
    let groups = head.split_off(8192);
    head.truncate(4096);
    let bytes = prop_oneof![any_bytes_or(head), any_bytes_or(groups)];
    check(bytes, |bytes| storage::fuzz::fuzz_journal_frame(&bytes));
}

#[test]
fn index() {
    check_decoding(any_bytes_or(fixture_file("data/logs/1/00000000000000000000.index")), |bytes| {
        storage::fuzz::index(&bytes)
    });
}

#[test]
fn producer_snapshot() {
    let producers = fixture_file("data/logs/1/00000000000000002000.producers");
    check_decoding(any_bytes_or(producers), |bytes| storage::fuzz::producer_snapshot(&bytes));
}

#[test]
fn checkpoint() {
    check_decoding(any_bytes_or(fixture_file("data/checkpoint")), |bytes| storage::fuzz::checkpoint(&bytes));
}

#[test]
fn small_files() {
    check_decoding(any_bytes_or(fixture_file("cairn.meta")), |bytes| small_file(&bytes));
    check_decoding(any_bytes_or(fixture_file("broker-epoch")), |bytes| small_file(&bytes));
}

#[test]
fn metadata_snapshot() {
    let bytes = any_bytes_or(metadata::fuzz::sample_snapshot());
    check_decoding(bytes, |bytes| metadata::fuzz::metadata_snapshot(&bytes));
}

#[test]
fn tier_objects() {
    use cairn_tier::format::fuzz::{objects, samples};
    let (index, page, manifest) = samples();
    let inputs = [index.encode(), page.encode(), manifest.encode()].map(|valid| any_bytes_or(valid.to_vec()));
    check(prop::strategy::Union::new(inputs), |bytes| objects(&bytes));
}

#[test]
fn metadata_command() {
    let commands = [
        r#""register_broker":{"broker":3,"incarnation":"00000000-0000-0000-0000-000000000009","endpoints":{},"directories":[]}"#,
        r#""unfence_broker":{"broker":3,"epoch":2}"#,
        r#""fence_broker":{"broker":3,"epoch":2}"#,
        r#""confirm_logs":{"broker":3,"epoch":2,"below":4}"#,
        r#""create_topic":{"topic":"00000000-0000-0000-0000-000000000007","name":"three","partitions":2,"replication_factor":1}"#,
        r#""alter_topic":{"topic":"00000000-0000-0000-0000-000000000005","partitions":3,"set":{"retention.ms":"9"}}"#,
        r#""delete_topic":{"topic":"00000000-0000-0000-0000-000000000005"}"#,
        r#""confirm_deletion":{"broker":3,"epoch":2,"topics":["00000000-0000-0000-0000-000000000006"]}"#,
        r#""allocate_producer_ids":{"count":1000}"#,
        r#""change_partition":{"partition":{"topic":"00000000-0000-0000-0000-000000000005","partition":1},"broker":3,
            "broker_epoch":2,"leader_epoch":1,"partition_epoch":2,"isr":[[3,2]]}"#,
        r#""confirm_durability":{"partition":{"topic":"00000000-0000-0000-0000-000000000005","partition":0},
            "leader_epoch":0,"partition_epoch":0,"durability":"fsync"}"#,
    ];
    let valid =
        prop::sample::select(commands.map(|body| format!(r#"{{"format":1,"command":{{{body}}}}}"#)).to_vec());
    let mutated =
        (valid, mutations()).prop_map(|(command, mutations)| mutate(command.into_bytes(), mutations));
    check_decoding(prop_oneof![any_bytes(), mutated], |bytes| metadata::fuzz::metadata_command(&bytes));
}

#[test]
fn schemas_descriptors_and_their_records() {
    use cairn_schema::fuzz::{descriptor, record, schema, seeds};
    let seeds = {
        let _serial = SERIAL.lock();
        seeds()
    };
    for (valid, target) in seeds.into_iter().zip([schema, descriptor, record]) {
        let inputs = prop::strategy::Union::new(valid.into_iter().map(any_bytes_or));
        // Parsing is slow without optimization, so the gate runs a small, fixed sample.
        let config = Config { rng_seed: RngSeed::Fixed(1), ..Config::with_cases(600) };
        let accepted = Cell::new(0);
        check_with(config, inputs, |bytes| accepted.set(accepted.get() + u32::from(target(&bytes))));
        assert!(accepted.get() > 10, "only {} inputs were valid", accepted.get());
    }
}
