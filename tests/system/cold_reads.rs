//! Reads of records that are not in the page cache. A non-blocking read reports that it would block and touches no
//! page. A blocking read returns the records intact. Needs a real disk, because an in-memory file system has no cold
//! pages.

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use cairn_broker::{
    clock::SystemClock,
    disk::{AlignedBuffer, Caching, OpenMode, OsDisk},
    ids::{LeaderEpoch, LogId, Offset},
    storage::{
        CommitDriver, Log, LogOptions, ReadError, Residency, Store, StoreFailure, StoreListener,
        StoreOptions, StoreSetup,
    },
};
use cairn_client::{Client, NewTopic, Record, StartAt};
use cairn_proto::record::{Batch, BatchOptions, DecompressLimit};
use cairn_tests::{fixture::stop_cleanly, http::Http, tree, wire};
use rand::Rng as _;
use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

const VALUE_BYTES: usize = 64 << 10;
const RECORDS: usize = 640;
/// Larger than what a read loads.
const SEGMENT_BYTES: u64 = 16 << 20;
const EPOCH: LeaderEpoch = LeaderEpoch(1);

/// Returns a directory on the build's disk. On an in-memory file system the tests fail with an explanation, rather than
/// pass without testing anything.
fn directory() -> Result<tempfile::TempDir> {
    cairn_tests::schedule::admit();
    let directory = tempfile::Builder::new().prefix("cairn-cold-").tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    const TMPFS: rustix::fs::FsWord = 0x0102_1994;
    let is_memory = rustix::fs::statfs(directory.path())?.f_type == TMPFS;
    ensure!(!is_memory, "{} is in memory: build on a disk (CARGO_TARGET_DIR)", directory.path().display());
    Ok(directory)
}

/// Evicts every segment from the page cache. The segments must not be mapped.
fn evict(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut segments = Vec::new();
    for path in tree::files(directory)? {
        if path.extension().is_some_and(|extension| extension == "log") {
            let path = directory.join(path);
            let file = File::open(&path)?;
            file.sync_all()?;
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
            segments.push(path);
        }
    }
    ensure!(!segments.is_empty(), "no segment below {}", directory.display());
    Ok(segments)
}

fn is_resident(segment: &Path, position: u64, bytes: usize) -> Result<bool> {
    let file = OsDisk::shared().open(segment, OpenMode::Read, Caching::Buffered)?;
    Ok(file.is_resident(position, bytes)?)
}

fn values() -> Vec<Bytes> {
    let mut random = cairn_sim::seed::random();
    let value = |_| {
        let mut value = vec![0; VALUE_BYTES];
        random.fill_bytes(&mut value);
        value.into()
    };
    (0..RECORDS).map(value).collect()
}

struct NoopListener;

impl StoreListener for NoopListener {
    fn durable_advanced(&self, _advances: &[(LogId, Offset)]) {}
    fn store_failed(&self, _failure: &StoreFailure) {}
}

fn open(path: &Path) -> Result<Store> {
    let setup = StoreSetup {
        disk: OsDisk::shared(),
        path: path.into(),
        options: StoreOptions::default(),
        clock: SystemClock::shared(),
        driver: CommitDriver::Thread,
        listener: Arc::new(NoopListener),
    };
    Ok(Store::open(setup)?.0)
}

/// Appends each value, while another thread does what the broker's maintenance does: an append may wait for it.
fn fill(store: &Store, log: &Log, values: &[Bytes]) -> Result<()> {
    let filled = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !filled.load(Ordering::Acquire) {
                store.maintain();
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        let append = |value: &Bytes| {
            let batch = wire::batch(BatchOptions::default(), &[value])?;
            log.append(&Batch::parse(batch.into())?, EPOCH)?;
            Ok(())
        };
        let result = values.iter().try_for_each(append);
        filled.store(true, Ordering::Release);
        result
    })
}

/// Returns the record values from one read at an offset.
fn read(log: &Log, offset: usize, residency: Residency) -> Result<Vec<Bytes>, ReadError> {
    let run =
        log.read(Offset(i64::try_from(offset).unwrap_or(i64::MAX)), log.end(), VALUE_BYTES, residency)?;
    let mut bytes = run.bytes;
    let mut values = Vec::new();
    while let Ok(Some(batch)) = Batch::split_first(&mut bytes) {
        let records = batch.records(DecompressLimit { bytes_max: 1 << 20 }).expect("whole batches");
        values.extend(records.filter_map(|record| record.expect("a record").value));
    }
    Ok(values)
}

#[test]
fn non_blocking_read_touches_no_cold_page() -> Result<()> {
    let directory = directory()?;
    let path = directory.path().join("store");
    let values = values();
    let store = open(&path)?;
    let options = LogOptions { segment_bytes: SEGMENT_BYTES, ..LogOptions::default() };
    let log = store.create_log(LogId(1), Offset(0), options)?;
    fill(&store, &log, &values)?;
    store.close()?;
    drop((log, store));

    let store = open(&path)?;
    let log = store.log(LogId(1)).context("the log is there")?;
    let segments = evict(&path)?;
    let first = segments.first().context("a segment")?;
    ensure!(!is_resident(first, 0, 4096)?, "{} was not evicted", first.display());
    ensure!(matches!(read(&log, 0, Residency::Required), Err(ReadError::WouldBlock)), "the file is not open");
    ensure!(read(&log, 0, Residency::MayBlock)? == values[..1], "the first record");
    ensure!(read(&log, 0, Residency::Required)? == values[..1], "it is in memory now");

    // The file is open and mapped and its index is loaded. Only the page is missing.
    let far = 150;
    let position = far as u64 * VALUE_BYTES as u64;
    ensure!(!is_resident(first, position, VALUE_BYTES)?, "the first read loaded too much");
    for _ in 0..3 {
        let result = read(&log, far, Residency::Required);
        ensure!(matches!(result, Err(ReadError::WouldBlock)), "{result:?}");
    }
    ensure!(!is_resident(first, position, VALUE_BYTES)?, "the read that may not wait has brought it in");
    ensure!(read(&log, far, Residency::MayBlock)? == values[far..=far], "record {far}");
    ensure!(read(&log, far, Residency::Required)? == values[far..=far], "it is in memory now");
    for (offset, value) in values.iter().enumerate() {
        ensure!(read(&log, offset, Residency::MayBlock)?.first() == Some(value), "record {offset}");
    }
    Ok(store.close()?)
}

/// Returns the number of this thread's page faults that started a read from disk.
fn major_faults() -> Result<u64> {
    let status = std::fs::read_to_string("/proc/thread-self/stat")?;
    let field = status.rsplit(')').next().and_then(|fields| fields.split_whitespace().nth(9));
    Ok(field.context("no count of major faults")?.parse()?)
}

#[test]
fn prefault_reads_exactly_its_range_without_major_faults() -> Result<()> {
    const MIB: u64 = 1 << 20;
    let directory = directory()?;
    let path = directory.path().join("segment.log");
    std::fs::write(&path, vec![7; 8 << 20])?;
    evict(directory.path())?;
    let file = OsDisk::shared().open(&path, OpenMode::Read, Caching::Buffered)?;
    let before = major_faults()?;
    file.prefault(MIB + 100, (6 << 20) - 100)?;
    ensure!(file.is_resident(MIB, 6 << 20)?, "the range is incomplete");
    ensure!(file.slice(MIB, 6 << 20)?.iter().step_by(4096).all(|byte| *byte == 7), "wrong bytes");
    let faults = major_faults()? - before;
    // The program's own code may cause a few.
    ensure!(faults < 16, "{faults} pages were read one at a time");
    ensure!(!file.is_resident(MIB - 1, 1)? && !file.is_resident(7 * MIB, 1)?, "the kernel read ahead");
    Ok(())
}

#[test]
fn prefault_fails_if_another_process_truncated_the_file() -> Result<()> {
    let directory = directory()?;
    let path = directory.path().join("segment.log");
    std::fs::write(&path, vec![7; 1 << 20])?;
    let file = OsDisk::shared().open(&path, OpenMode::Read, Caching::Buffered)?;
    file.prefault(0, 1 << 20)?;
    std::fs::write(&path, [7; 4096])?;
    ensure!(file.prefault(0, 1 << 20).is_err_and(|error| error.implies_corruption()), "no error");
    Ok(())
}

#[test]
fn recent_records_that_were_evicted_need_a_blocking_read() -> Result<()> {
    let directory = directory()?;
    let path = directory.path().join("store");
    let values = vec![Bytes::from(vec![7; VALUE_BYTES]); 8];
    let store = open(&path)?;
    let log = store.create_log(LogId(1), Offset(0), LogOptions::default())?;
    fill(&store, &log, &values)?;
    let segments = evict(&path)?;
    ensure!(matches!(read(&log, 0, Residency::Required), Err(ReadError::WouldBlock)), "it read the disk");
    ensure!(read(&log, 0, Residency::MayBlock)? == values[..1], "the first record");
    ensure!(!is_resident(&segments[0], 6 * VALUE_BYTES as u64, 1)?, "a short read loaded the whole log");
    Ok(store.close()?)
}

async fn cold_reads(http: &str) -> Result<u64> {
    let (_, response) = Http::new(http, None).get("/metrics").await?;
    let line = response.lines().find_map(|line| line.strip_prefix("cairn_cold_reads_total "));
    Ok(line.with_context(|| format!("no such metric: {response}"))?.trim().parse()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_of_cold_segments_gets_every_byte() -> Result<()> {
    let directory = directory()?;
    let fixture = crate::fixture()?;
    let data = directory.path().join("data");
    let start = || tokio::task::block_in_place(|| fixture.broker_on(&data).start());
    let values = values();
    let broker = start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named("cold").config("segment.bytes", "16777216")).await?;
    let producer = client.producer().build().await?;
    for value in &values {
        let _delivery = producer.send(Record::to("cold").value(value.clone())).await?;
    }
    producer.flush().await?;
    producer.close(Duration::from_secs(30)).await?;
    tokio::task::block_in_place(|| stop_cleanly(broker))?;
    evict(&data)?;

    let broker = start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    let before = cold_reads(broker.http_address()).await?;
    let mut consumer = client.consumer().assign_all("cold").from(StartAt::Beginning).build().await?;
    for (offset, value) in values.iter().enumerate() {
        let next = tokio::time::timeout(Duration::from_secs(60), consumer.next_record()).await;
        let Some(record) = next.context("the consumer stands still")? else { bail!("it ended at {offset}") };
        let record = record?;
        ensure!(usize::try_from(record.offset) == Ok(offset), "{} instead of {offset}", record.offset);
        ensure!(record.value.as_ref() == Some(value), "record {offset}");
    }
    let cold = cold_reads(broker.http_address()).await? - before;
    println!("{cold} reads waited for the disk");
    ensure!(cold > 0, "no read waited for the disk: nothing was cold");
    tokio::task::block_in_place(|| stop_cleanly(broker))
}

/// An uncached write falls back to the page cache silently, so no other test would notice if it always did.
#[test]
fn an_uncached_write_leaves_its_pages_cold() -> Result<()> {
    const BYTES: usize = 1 << 20;
    let directory = directory()?;
    let create =
        |name| OsDisk::shared().open(&directory.path().join(name), OpenMode::CreateNew, Caching::Buffered);
    let cached = create("cached")?;
    let uncached = create("uncached")?;
    let mut blocks = AlignedBuffer::new(BYTES)?;
    blocks.as_mut_slice().fill(7);
    cached.write_at(0, &[blocks.as_slice()])?;
    ensure!(cached.is_resident(0, BYTES)?, "an ordinary write is not seen in the page cache");
    uncached.write_uncached(0, blocks.as_slice())?;
    ensure!(!uncached.is_resident(0, BYTES)?, "the write went through the page cache");
    ensure!(uncached.slice(0, BYTES)? == blocks.as_slice(), "other bytes are read");
    Ok(())
}
