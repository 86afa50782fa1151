//! Flips one bit in each file of a stopped broker's directory. `verify` must name the file and the position. The broker
//! must refuse to start and name the file, repair it, or serve everything except the corrupt offsets and name those in
//! its error. It must never return wrong bytes or hide the corruption.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_broker::storage::VerifyReport;
use cairn_client::{Client, ConsumeError, NewTopic, Record, StartAt};
use cairn_sim::seed;
use cairn_tests::{
    fixture::{Fixture, SHUTDOWN_TIMEOUT, stop_cleanly},
    process::BrokerProcess,
    tree,
};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

const TOPIC: &str = "bits";
const PARTITIONS: u32 = 2;
const RECORDS: usize = 900;
/// Positions tried in each file: by `verify`, and by a broker that starts on it.
const VERIFIED_PER_FILE: usize = 12;
const STARTED_PER_FILE: usize = 3;
/// No frame or batch of this test is longer.
const POSITION_TOLERANCE_BYTES: u64 = 8192;
/// A larger corrupt range would mean that the broker withholds more than a few batches.
const DAMAGED_OFFSETS_MAX: i64 = 200;

/// The acknowledged values, by partition and offset.
type Content = BTreeMap<(u32, i64), Vec<u8>>;

/// Creates a directory with every kind of file, and returns its content. `stop` stops the broker.
async fn populate(fixture: &Fixture, stop: fn(BrokerProcess) -> Result<()>) -> Result<Content> {
    let broker = tokio::task::block_in_place(|| fixture.small_broker().start())?;
    let client = Client::connect(broker.grpc_address()).await?;
    let topic = NewTopic::named(TOPIC).partitions(PARTITIONS).config("segment.bytes", "65536");
    client.admin().create_topic(topic).await?;
    let producer = client.producer().batch_bytes(2000).build().await?;
    let mut content = Content::new();
    let mut deliveries = Vec::new();
    for number in 0..RECORDS {
        let value = format!("record {number} {}", "x".repeat(number % 300)).into_bytes();
        let partition = u32::try_from(number)? % PARTITIONS;
        let record = Record::to(TOPIC).partition(partition).value(value.clone());
        deliveries.push((value, producer.send(record).await?));
    }
    for (value, delivery) in deliveries {
        let delivered = delivery.await?;
        content.insert((delivered.partition, delivered.offset), value);
    }
    ensure!(content.len() == RECORDS, "two records share a place");
    producer.close(Duration::from_secs(10)).await?;
    client.close().await;
    tokio::task::block_in_place(|| stop(broker))?;
    Ok(content)
}

/// Returns the files in which every byte is significant.
fn files_with_content(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = tree::files(directory)?;
    files.retain(|file| !matches!(file.file_name().and_then(|name| name.to_str()), Some("lock" | "reserve")));
    // The event timeline has no checksums, and the broker skips what it cannot read.
    files.retain(|file| file.extension().is_none_or(|extension| extension != "jsonl"));
    Ok(files)
}

/// Omits the journal files that a later one has superseded. After a clean shutdown the checkpoint covers them, so neither
/// recovery nor `verify` reads their frames. Whether the first file fills up depends on how the commits were grouped.
fn verified_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let (mut journals, mut files): (Vec<_>, Vec<_>) = files_with_content(directory)?
        .into_iter()
        .partition(|file| file.extension().is_some_and(|extension| extension == "journal"));
    journals.sort();
    let mut newest_by_store = BTreeMap::new();
    for file in journals {
        if tree::live_bytes(&directory.join(&file))? > 0 {
            newest_by_store.insert(file_kind(&file), file);
        }
    }
    files.extend(newest_by_store.into_values());
    Ok(files)
}

/// The kind of a file: its name without numbers.
fn file_kind(file: &Path) -> String {
    let name = file.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let store = file.components().next().map(|first| first.as_os_str().to_string_lossy().into_owned());
    let name: String = name.chars().filter(|c| !c.is_ascii_digit()).collect();
    format!("{} {name}", store.filter(|_| file.components().count() > 1).unwrap_or_default())
}

fn sample_position(random: &mut ChaCha8Rng, live: u64, sample: usize) -> u64 {
    match sample {
        0 => 0,
        1 => live - 1,
        _ => random.random_range(0..live),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_names_the_file_and_position_of_a_flipped_bit() -> Result<()> {
    let mut random = seed::random();
    let fixture = fixture()?;
    populate(&fixture, stop_cleanly).await?;
    let directory = fixture.data();
    let before = tree::verify_directory(&directory)?;
    ensure!(before.damage.is_empty(), "{before:?}");
    let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
    let mut undetected: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for file in verified_files(&directory)? {
        let path = directory.join(&file);
        let live = tree::live_bytes(&path)?;
        for sample in 0..VERIFIED_PER_FILE.min(usize::try_from(live)?) {
            let position = sample_position(&mut random, live, sample);
            let bit = random.random_range(0..8);
            tree::flip_bit(&path, position, bit)?;
            let found = match tree::verify_directory(&directory) {
                Ok(report) => reports_corruption(&report, &path, position),
                Err(error) => error.to_string().contains(&*path.to_string_lossy()),
            };
            tree::flip_bit(&path, position, bit)?;
            *kinds.entry(file_kind(&file)).or_default() += 1;
            if !found {
                let flip = format!("{} byte {position} of {live} bit {bit}", file.display());
                undetected.entry(file_kind(&file)).or_default().push(flip);
            }
        }
    }
    println!("{kinds:?}");
    for (kind, flips) in &undetected {
        println!("{} of {:?} flips in {kind} were not found: {}", flips.len(), kinds.get(kind), flips[0]);
    }
    ensure!(undetected.is_empty(), "verify is silent about {:?}", undetected.keys());
    ensure!(tree::verify_directory(&directory)?.damage.is_empty(), "the test did not put every bit back");
    for expected in ["cairn.meta", "checkpoint", ".journal", ".log", ".index", ".producers"] {
        ensure!(kinds.keys().any(|kind| kind.ends_with(expected)), "there is no {expected} file: {kinds:?}");
    }
    Ok(())
}

/// Returns whether a report names the corruption, or a torn tail, in that file. In a file with many checksums, the
/// position must be that of the frame or batch. In a file with one, any position counts.
fn reports_corruption(report: &VerifyReport, file: &Path, position: u64) -> bool {
    let has_many = file.extension().is_some_and(|extension| extension == "journal" || extension == "log");
    let is_near = |at: u64| at <= position && position - at < POSITION_TOLERANCE_BYTES;
    let mut damage = report.damage.iter().filter(|damage| damage.file == file);
    damage.any(|damage| !has_many || is_near(damage.position))
        || report.notes.iter().any(|note| note.contains(&*file.to_string_lossy()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_finds_padding_that_is_not_zero() -> Result<()> {
    let mut random = seed::random();
    let fixture = fixture()?;
    populate(&fixture, stop_cleanly).await?;
    let directory = fixture.data();
    let mut tried = 0;
    for file in verified_files(&directory)? {
        let path = directory.join(&file);
        let live = tree::live_bytes(&path)?;
        let mut length = path.metadata()?.len();
        if path.extension().is_some_and(|extension| extension == "journal") {
            // Bytes after the last commit group are meaningless: the next file generation overwrites them.
            length = live.next_multiple_of(4096);
        }
        for _ in 0..10 {
            if live == length {
                break;
            }
            let position = random.random_range(live..length);
            tree::flip_bit(&path, position, 3)?;
            let report = tree::verify_directory(&directory);
            tree::flip_bit(&path, position, 3)?;
            let found = report.map_or_else(|_| true, |report| reports_corruption(&report, &path, position));
            ensure!(found, "{} byte {position}, behind its {live} live bytes", file.display());
            tried += 1;
        }
    }
    ensure!(tried > 10, "there is hardly any padding");
    Ok(())
}

async fn check_startup_with_flips(stop: fn(BrokerProcess) -> Result<()>) -> Result<()> {
    let mut random = seed::random();
    let fixture = fixture()?;
    let content = populate(&fixture, stop).await?;
    let good = fixture.data();
    let mut outcomes: BTreeMap<String, BTreeMap<&str, usize>> = BTreeMap::new();
    for file in files_with_content(&good)? {
        let live = tree::live_bytes(&good.join(&file))?;
        for sample in 0..STARTED_PER_FILE.min(usize::try_from(live)?) {
            let position = sample_position(&mut random, live, sample);
            let bit = random.random_range(0..8);
            let copy = fixture.path().join("flipped");
            tree::copy(&good, &copy)?;
            tree::flip_bit(&copy.join(&file), position, bit)?;
            let label = format!("{} byte {position} of {live} bit {bit}", file.display());
            let outcome = check_startup(&fixture, &copy, &file, &content).await.context(label)?;
            *outcomes.entry(file_kind(&file)).or_default().entry(outcome).or_default() += 1;
            fs::remove_dir_all(&copy)?;
        }
    }
    println!("{outcomes:#?}");
    Ok(())
}

/// Starts a broker on a directory in which `file` is corrupt, and checks its behaviour.
async fn check_startup(
    fixture: &Fixture,
    directory: &Path,
    file: &Path,
    content: &Content,
) -> Result<&'static str> {
    // Warnings and errors are expected here.
    let command = fixture.broker_on(directory).expecting_warning("");
    let started = tokio::task::block_in_place(|| command.start());
    let broker = match started {
        Ok(broker) => broker,
        Err(error) => {
            let output = format!("{error:#}");
            let name = file.file_name().context("a name")?.to_string_lossy().into_owned();
            ensure!(
                output.contains(&name) && !output.contains("panicked"),
                "refused without naming {name}: {output}"
            );
            return Ok("refused");
        }
    };
    let client = Client::connect(broker.grpc_address()).await?;
    let damaged = read_around_damage(&client, content).await;
    let output = broker.output();
    let damaged = damaged.with_context(|| output.clone())?;
    if damaged > 0 {
        let described = client.admin().describe_topic(TOPIC).await?;
        let problems: Vec<_> =
            described.partitions.iter().flat_map(|partition| &partition.problems).collect();
        ensure!(
            problems.iter().any(|problem| problem.contains("cannot be read")),
            "the topic has {problems:?}"
        );
    }
    client.close().await;
    ensure!(!output.contains("panicked"), "{output}");
    tokio::task::block_in_place(|| broker.stop(Signal::TERM, SHUTDOWN_TIMEOUT))?;
    ensure!(damaged <= DAMAGED_OFFSETS_MAX, "{damaged} offsets are withheld");
    Ok(if damaged > 0 { "served around the damage" } else { "served everything" })
}

/// Reads every partition and returns how many offsets failed with an error that names them. All others must be correct.
async fn read_around_damage(client: &Client, content: &Content) -> Result<i64> {
    let mut damaged = 0;
    for partition in 0..PARTITIONS {
        let end = 1 + content.range((partition, 0)..(partition + 1, 0)).next_back().context("records")?.0.1;
        let consumer = client.consumer().assign(TOPIC, [partition]).from(StartAt::Beginning);
        let mut consumer = consumer.build().await?;
        let mut next = 0;
        while next < end {
            let record = tokio::time::timeout(Duration::from_secs(30), consumer.next_record()).await;
            match record.context("the consumer stands still")?.context("closed")? {
                Ok(record) => {
                    ensure!(record.offset == next, "{next} was skipped to {} without a word", record.offset);
                    let expected = content.get(&(partition, record.offset)).map(Vec::as_slice);
                    ensure!(
                        record.value.as_deref() == expected,
                        "wrong bytes at {partition}/{}",
                        record.offset
                    );
                    next = record.offset + 1;
                }
                Err(ConsumeError::Damaged { damaged_from, damaged_to, .. }) => {
                    ensure!(
                        damaged_from <= next && next < damaged_to && damaged_to <= end,
                        "at {next} of {end}: {damaged_from}..{damaged_to} is called damaged"
                    );
                    damaged += damaged_to - next;
                    next = damaged_to;
                    consumer.seek(TOPIC, partition, StartAt::Offset(next)).await?;
                }
                Err(other) => return Err(other.into()),
            }
        }
    }
    Ok(damaged)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn a_broker_starts_on_wrong_bits_after_a_clean_end() -> Result<()> {
    check_startup_with_flips(stop_cleanly).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_starts_on_wrong_bits_after_a_kill() -> Result<()> {
    check_startup_with_flips(|broker| {
        // Until the journal's sync marker follows the last commit group, a flipped bit there counts as a torn tail.
        std::thread::sleep(Duration::from_secs(3));
        broker.kill()
    })
    .await
}
