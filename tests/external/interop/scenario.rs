//! The steps that each client performs and their expected results, which are checked against the broker directly.

use super::{
    adapter::Adapter,
    group,
    observer::{BatchInfo, Observer, TransactionState},
    records::{Record, RecordKind},
    report::{
        ABORT, ASSIGNED, COMMIT, CONTINUE, CREATE, DELETE_GROUP, DELETE_TOPIC, FENCING, GROUP, KIP_848_GROUP,
        KIP_848_MIGRATION, KIP_848_PATTERN, LIST_GROUPS, METADATA, Outcome, PRODUCE, READ_COMMITTED, Report,
        TRANSACTIONAL_OFFSETS,
    },
    share_group,
    transactions::{self, ClientProducer},
};
use anyhow::{Context as _, Result, ensure};
use cairn_proto::record::Compression;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    sync::{PoisonError, RwLock},
    time::{Duration, Instant},
};

/// The topic that all clients write to, each to its own partition.
pub(crate) const SHARED: &str = "shared";
/// A separate topic for records with null header values, because some clients reject any batch that has one.
pub(crate) const SHARED_NULL_HEADERS: &str = "shared-null-headers";

/// Some clients list the topics and then describe them, which fails if another client deletes one in between.
static TOPIC_LIST: RwLock<()> = RwLock::new(());

/// Records that a topic for consuming is filled with.
const FILL_RECORDS: i64 = 20;
/// How many of them are read before the restart.
const BEFORE_RESTART: usize = 8;

/// The tool that copies a topic exactly once.
const COPIER: &str = "transactional message copier";
const MARKER_TIMEOUT: Duration = Duration::from_secs(30);

/// Stored records and their kinds, by topic and partition.
pub(crate) type Written = BTreeMap<(&'static str, i32), Vec<(RecordKind, Record)>>;

/// The test run of one client.
pub(crate) struct Scenario<'a> {
    adapter: &'a Adapter,
    bootstrap: &'a str,
    observer: Observer,
    /// Its partition of the shared topics.
    partition: i32,
    partitions: i32,
    pub(crate) report: Report,
}

impl<'a> Scenario<'a> {
    pub(crate) fn new(
        adapter: &'a Adapter,
        bootstrap: &'a str,
        partition: usize,
        partitions: usize,
    ) -> Result<Self> {
        Ok(Self {
            adapter,
            bootstrap,
            observer: Observer::connect(bootstrap)?,
            partition: partition.try_into()?,
            partitions: partitions.try_into()?,
            report: Report::new(adapter.info.clone()),
        })
    }

    /// A name for this client's own topics and groups.
    fn unique_name(&self, prefix: &str) -> String {
        format!("{prefix}-{}", self.adapter.id)
    }

    /// Tests a capability, unless the adapter reports that the client lacks it.
    fn attempt(&mut self, capability: &str, attempt: impl FnOnce(&mut Self) -> Result<()>) {
        if !self.report.is_unsupported(capability) {
            let result = attempt(self);
            self.report.record(capability, result);
        }
    }

    fn run(&self, command: &str, arguments: &[&str]) -> Result<Vec<String>> {
        self.adapter.run(&[&[command, "--bootstrap", self.bootstrap], arguments].concat(), Vec::new())
    }

    /// Runs a command and parses its single line of output.
    fn run_json(&self, command: &str) -> Result<Value> {
        let lines = self.run(command, &[])?;
        ensure!(lines.len() == 1, "{lines:?}");
        Ok(serde_json::from_str(&lines[0])?)
    }

    /// Runs the steps that do not depend on other clients. Returns the records written.
    pub(crate) fn run_independent(&mut self) -> Written {
        self.attempt(METADATA, Self::metadata);
        self.attempt(CREATE, Self::create);
        let written = self.produce();
        self.attempt(ASSIGNED, Self::consume_assigned);
        self.attempt(CONTINUE, Self::commit_and_continue);
        self.attempt(LIST_GROUPS, Self::list_groups);
        self.attempt(DELETE_GROUP, Self::delete_group);
        self.attempt(DELETE_TOPIC, Self::delete_topic);
        written
    }

    /// Reads all clients' records and runs the group and transaction scenarios.
    pub(crate) fn run_shared(&mut self, written: &Written, writers: &[&str]) {
        self.read(written, writers);
        self.attempt(GROUP, |this| {
            let topic = this.unique_name("group");
            group::check_member_failure(this.adapter, this.bootstrap, &mut this.observer, &topic)
        });
        self.consumer_protocol();
        self.share_consumer();
        self.transactional_producer();
        self.attempt(READ_COMMITTED, |this| {
            let topic = this.unique_name("isolated");
            transactions::check_read_committed(this.adapter, this.bootstrap, &mut this.observer, &topic)
        });
        for tool in self.report.info.tools.clone() {
            let outcome = Outcome::from_result(self.run_tool(&tool));
            self.report.tools.insert(tool, outcome);
        }
    }

    /// Tests all KIP-848 capabilities in one group, so they pass or fail together.
    fn consumer_protocol(&mut self) {
        if self.report.is_unsupported(KIP_848_GROUP) {
            return;
        }
        let topic = self.unique_name("migrated");
        let by_pattern = !self.report.is_unsupported(KIP_848_PATTERN);
        let result =
            group::check_migration(self.adapter, self.bootstrap, &mut self.observer, &topic, by_pattern);
        for capability in [KIP_848_GROUP, KIP_848_PATTERN, KIP_848_MIGRATION] {
            self.attempt(capability, |_| {
                result.as_ref().copied().map_err(|error| anyhow::anyhow!("{error:#}"))
            });
        }
    }

    /// Tests all actions of the client's share consumer in one group, so they pass or fail together.
    fn share_consumer(&mut self) {
        let info = &self.adapter.info;
        if info.has_share_consumer() {
            let result = share_group::check(&[self.adapter], self.bootstrap, &self.unique_name("queue"));
            let outcome = Outcome::from_result(result);
            let actions = share_group::ACTIONS.into_iter().filter(|action| info.has_acknowledgement(action));
            self.report.acknowledgements = actions.map(|action| (action.into(), outcome.clone())).collect();
        }
    }

    /// Tests the producer's capabilities in one process. After a failure, the remaining ones are not tried.
    fn transactional_producer(&mut self) {
        if self.report.is_unsupported(COMMIT) {
            return;
        }
        let name = self.unique_name("transactions");
        let mut producer =
            match ClientProducer::start(self.adapter, self.bootstrap, &mut self.observer, &name) {
                Ok(producer) => producer,
                Err(error) => return self.report.record(COMMIT, Err(error)),
            };
        let checks = [
            (COMMIT, ClientProducer::check_commit as fn(&mut _) -> _),
            (ABORT, ClientProducer::check_abort),
            (TRANSACTIONAL_OFFSETS, ClientProducer::check_offsets),
            (FENCING, ClientProducer::check_fencing),
        ];
        for (capability, check) in checks {
            if self.report.is_unsupported(capability) {
                continue;
            }
            let result = check(&mut producer);
            let failed = result.is_err();
            self.report.record(capability, result);
            if failed {
                return;
            }
        }
    }

    fn metadata(&mut self) -> Result<()> {
        let _no_deletion = TOPIC_LIST.read().unwrap_or_else(PoisonError::into_inner);
        let output = self.run_json("metadata")?;
        let partitions = &output["topics"][SHARED];
        ensure!(partitions.as_i64() == Some(self.partitions.into()), "{SHARED} with {partitions} partitions");
        // Some clients do not report the number of brokers.
        ensure!(output["brokers"].is_null() || output["brokers"] == 1, "{output}");
        Ok(())
    }

    fn create(&mut self) -> Result<()> {
        let topic = self.unique_name("created");
        self.run("create", &["--topic", &topic, "--partitions", "3"])?;
        let partitions = self.observer.partitions(&topic)?;
        ensure!(partitions == Some(3), "{partitions:?} partitions");
        Ok(())
    }

    fn produce(&mut self) -> Written {
        let kinds: Vec<RecordKind> = RecordKind::ALL
            .into_iter()
            .filter(|kind| !self.report.is_unsupported(&kind.write_capability()))
            .collect();
        let (null_headers, others): (Vec<RecordKind>, Vec<RecordKind>) =
            kinds.iter().copied().partition(|kind| *kind == RecordKind::NullHeaderValues);
        let mut written = Written::new();
        for (capability, codec, idempotent) in PRODUCE {
            if self.report.is_unsupported(capability) {
                continue;
            }
            let result = self.produce_with(SHARED, &others, codec, idempotent, &mut written);
            self.report.record(capability, result);
        }
        if !null_headers.is_empty() {
            let result = self.produce_with(SHARED_NULL_HEADERS, &null_headers, "none", false, &mut written);
            self.report.record(PRODUCE[0].0, result);
        }
        for kind in kinds {
            let of_kind =
                |records: &Vec<(RecordKind, Record)>| records.iter().any(|(other, _)| *other == kind);
            let found = written.values().any(of_kind);
            self.report.record(&kind.write_capability(), found.then_some(()).context("none is stored"));
        }
        written
    }

    /// Writes a record of each kind, and checks that the broker appended exactly those.
    fn produce_with(
        &mut self,
        topic: &'static str,
        kinds: &[RecordKind],
        codec: &str,
        idempotent: bool,
        written: &mut Written,
    ) -> Result<()> {
        let idempotent_text = idempotent.to_string();
        let tag = format!("{} with {codec}, idempotent: {idempotent}", self.adapter.info.client);
        let records: Vec<Record> = kinds.iter().map(|kind| kind.record(self.partition, &tag)).collect();
        let input: String = records.iter().map(Record::line).collect();
        let from = self.observer.end_offset(topic, self.partition)?;
        let arguments = ["--topic", topic, "--codec", codec, "--idempotent", &idempotent_text];
        let args = [&["produce", "--bootstrap", self.bootstrap], &arguments[..]].concat();
        self.adapter.run(&args, input.into_bytes())?;
        let stored = self.observer.read(topic, self.partition, from)?;
        ensure!(stored.len() == records.len(), "{} records are stored, not {}", stored.len(), records.len());
        check_batches(&stored, codec, idempotent)?;
        let to = written.entry((topic, self.partition)).or_default();
        for ((kind, expected), (offset, (found, _))) in kinds.iter().zip(records).zip((from..).zip(stored)) {
            let same = found == Record { offset, ..expected };
            self.report.record(
                &kind.write_capability(),
                same.then_some(()).with_context(|| format!("stored is {found:?}")),
            );
            // The other clients must read what was stored, even if the writer intended something else.
            to.push((*kind, found));
        }
        Ok(())
    }

    /// A topic of one partition with these records.
    fn create_filled_topic(&mut self, prefix: &str) -> Result<String> {
        let topic = self.unique_name(prefix);
        self.observer.create_topic(&topic, 1)?;
        for number in 0..FILL_RECORDS {
            self.observer.produce(&topic, &[(0, number.to_string())])?;
        }
        Ok(topic)
    }

    fn consume_assigned(&mut self) -> Result<()> {
        let topic = self.create_filled_topic("assigned")?;
        let args = ["consume", "--bootstrap", self.bootstrap, "--topic", &topic, "--partitions", "1"];
        expect_filled(&self.adapter.records(&args, usize::try_from(FILL_RECORDS)?)?, 0..FILL_RECORDS)
    }

    fn commit_and_continue(&mut self) -> Result<()> {
        let topic = self.create_filled_topic("continued")?;
        let group = self.unique_name("continuing");
        let args = ["group", "--bootstrap", self.bootstrap, "--topic", &topic, "--group", &group];
        let restart_at = i64::try_from(BEFORE_RESTART)?;
        for range in [0..restart_at, restart_at..FILL_RECORDS] {
            let end = range.end;
            let count = usize::try_from(range.end - range.start)?;
            expect_filled(&self.adapter.records(&args, count)?, range)?;
            let committed = self.observer.committed(&group, &topic, 0)?;
            ensure!(committed == end, "{committed} is committed, not {end}");
        }
        Ok(())
    }

    /// Creates a group without members by committing an offset directly to the broker.
    fn create_empty_group(&mut self, prefix: &str) -> Result<String> {
        let group = self.unique_name(prefix);
        let topic = self.unique_name(prefix);
        self.observer.create_topic(&topic, 1)?;
        self.observer.commit(&group, &topic, 0)?;
        Ok(group)
    }

    fn list_groups(&mut self) -> Result<()> {
        let group = self.create_empty_group("listed")?;
        let output = self.run_json("groups")?;
        let groups = output["groups"].as_array().context("groups")?;
        ensure!(
            groups.iter().filter(|name| **name == group.as_str()).count() == 1,
            "{group} once in {output}"
        );
        Ok(())
    }

    fn delete_group(&mut self) -> Result<()> {
        let group = self.create_empty_group("deleted-group")?;
        let before = self.observer.group(&group)?.group_state;
        self.run("delete-group", &["--group", &group])?;
        let after = self.observer.group(&group)?.group_state;
        ensure!((before.as_str(), after.as_str()) == ("Empty", "Dead"), "{before}, then {after}");
        Ok(())
    }

    fn delete_topic(&mut self) -> Result<()> {
        let topic = self.unique_name("deleted");
        self.observer.create_topic(&topic, 2)?;
        let _no_listing = TOPIC_LIST.write().unwrap_or_else(PoisonError::into_inner);
        self.run("delete-topic", &["--topic", &topic])?;
        let partitions = self.observer.partitions(&topic)?;
        ensure!(partitions.is_none(), "it still has {partitions:?} partitions");
        Ok(())
    }

    /// Reads all written records, and records an outcome for each kind and each writer.
    fn read(&mut self, written: &Written, writers: &[&str]) {
        let mut by_writer: BTreeMap<&str, Result<()>> =
            writers.iter().map(|writer| (*writer, Ok(()))).collect();
        for topic in [SHARED, SHARED_NULL_HEADERS] {
            if topic == SHARED_NULL_HEADERS
                && self.report.is_unsupported(&RecordKind::NullHeaderValues.read_capability())
            {
                continue;
            }
            let of_topic = written.iter().filter(|((name, _), _)| *name == topic);
            let expected: Vec<_> = of_topic.flat_map(|(_, records)| records).collect();
            let found = self.read_all(topic, expected.len());
            for (kind, record) in expected {
                let result = match &found {
                    Ok(found) => self.compare(*kind, record, found),
                    Err(error) => Err(anyhow::anyhow!("{error:#}")),
                };
                let writer = writers[usize::try_from(record.partition).expect("a partition of a writer")];
                let by_writer = by_writer.get_mut(writer).expect("all are there");
                if by_writer.is_ok()
                    && let Err(error) = &result
                {
                    *by_writer = Err(anyhow::anyhow!("{}: {error:#}", kind.name()));
                }
                self.report
                    .record(&kind.read_capability(), result.with_context(|| format!("written by {writer}")));
            }
        }
        self.report.reads = by_writer
            .into_iter()
            .map(|(writer, result)| (writer.to_owned(), Outcome::from_result(result)))
            .collect();
    }

    /// Returns the records that the client reads from a shared topic, by partition and offset.
    fn read_all(&self, topic: &str, count: usize) -> Result<BTreeMap<(i32, i64), Record>> {
        let partitions = self.partitions.to_string();
        let args = ["consume", "--bootstrap", self.bootstrap, "--topic", topic, "--partitions", &partitions];
        let mut next: BTreeMap<i32, i64> = BTreeMap::new();
        let mut found = BTreeMap::new();
        for record in self.adapter.records(&args, count)? {
            let next = next.entry(record.partition).or_default();
            ensure!(record.offset == *next, "offset {} where {next} is next: {record:?}", record.offset);
            *next += 1;
            found.insert((record.partition, record.offset), record);
        }
        Ok(found)
    }

    fn compare(
        &self,
        kind: RecordKind,
        expected: &Record,
        found: &BTreeMap<(i32, i64), Record>,
    ) -> Result<()> {
        let partition = expected.partition;
        let offset = expected.offset;
        let found =
            found.get(&(partition, offset)).with_context(|| format!("{offset} of {partition} is missing"))?;
        let same = if self.report.is_unsupported(&kind.read_capability()) {
            let normalize = |record: &Record| record.normalize(kind);
            normalize(found) == normalize(expected)
        } else {
            found == expected
        };
        ensure!(same, "{found:?} where {expected:?} is stored");
        Ok(())
    }

    /// Runs one of Kafka's tools, which reports how many records it transferred.
    fn run_tool(&mut self, name: &str) -> Result<()> {
        const COUNT: i64 = 1000;
        // The end-to-end latency tool reads what it writes.
        let topic = if name == "end-to-end latency" { "tools-end-to-end" } else { "tools" };
        if self.observer.partitions(topic)?.is_none() {
            self.observer.create_topic(topic, 1)?;
        }
        let copy = format!("{topic}-copy");
        if name == COPIER {
            self.observer.create_topic(&copy, 1)?;
        }
        let before = self.observer.end_offset(topic, 0)?;
        let count = COUNT.to_string();
        let arguments = ["--topic", topic, "--group", "tools", "--count", &count, "--name", name];
        let lines = self.run("tool", &arguments)?;
        let output: Value = serde_json::from_str(lines.first().context("an answer")?)?;
        let reported = output["records"].as_i64().context("a number of records")?;
        let after = self.observer.end_offset(topic, 0)?;
        let (expected_reported, expected_written) = match name {
            "producer performance" | "verifiable producer" | "end-to-end latency" => (COUNT, COUNT),
            "consumer performance" | "verifiable consumer" => (COUNT, 0),
            "share consumer performance" | "verifiable share consumer" | "console share consumer" => {
                (COUNT, 0)
            }
            "offsets" | COPIER => (after, 0),
            other => anyhow::bail!("nobody knows what {other} has to do"),
        };
        ensure!(
            after - before == expected_written,
            "{} records are written, not {expected_written}",
            after - before
        );
        ensure!(reported == expected_reported, "it says {reported}, not {expected_reported}");
        if name == COPIER { self.check_copy(topic, &copy) } else { Ok(()) }
    }

    /// Waits for the last marker of the copy, then checks that its committed values are those of the original.
    fn check_copy(&mut self, original: &str, copy: &str) -> Result<()> {
        let original = self.observer.read(original, 0, 0)?;
        let deadline = Instant::now() + MARKER_TIMEOUT;
        let copied = loop {
            let copied = self.observer.transactional_values(copy, 0)?;
            if copied.iter().all(|(_, state)| *state != TransactionState::Open) {
                break copied;
            }
            ensure!(Instant::now() < deadline, "the copier has left a transaction open");
            std::thread::sleep(Duration::from_millis(10));
        };
        let committed = copied.iter().filter(|(_, state)| *state == TransactionState::Committed);
        let committed = committed.map(|(value, _)| Some(value.as_bytes()));
        ensure!(
            committed.eq(original.iter().map(|(record, _)| record.value.as_deref())),
            "the committed copy differs from the original"
        );
        Ok(())
    }
}

/// Checks that batches use the requested codec, at least where compression pays off, and have sequence numbers if and
/// only if the producer is idempotent.
fn check_batches(stored: &[(Record, BatchInfo)], codec: &str, idempotent: bool) -> Result<()> {
    let expected: Compression = codec.parse()?;
    let compressed = stored.iter().any(|(_, batch)| batch.compression == expected);
    ensure!(compressed, "no batch is stored with {codec}");
    for (_, batch) in stored {
        let compression = batch.compression;
        ensure!(compression == expected || compression == Compression::None, "a batch with {compression:?}");
        ensure!((batch.producer_id >= 0) == idempotent, "a batch of producer {}", batch.producer_id);
    }
    Ok(())
}

fn expect_filled(found: &[Record], numbers: std::ops::Range<i64>) -> Result<()> {
    let expected: Vec<Record> = numbers
        .map(|number| Record {
            partition: 0,
            offset: number,
            key: None,
            value: Some(number.to_string().into_bytes()),
            headers: Vec::new(),
        })
        .collect();
    ensure!(found == expected, "read {found:?}");
    Ok(())
}
