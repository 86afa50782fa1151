//! Tests a client's transactional producer step by step, and its `read_committed` consumer. The observer reads the
//! markers in the log, and plays the other producers.

use super::{
    adapter::{Adapter, AdapterProcess},
    observer::{Observer, TransactionState},
};
use anyhow::{Context as _, Result, bail, ensure};
use std::time::{Duration, Instant};

/// Much longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Each of the client's transactions writes one record to each partition.
const PARTITIONS: i32 = 2;
/// The value that an earlier producer with the client's transactional id has left in an open transaction.
const ABANDONED: &str = "abandoned";

/// A client's transactional producer. Its output topic, transactional id and group share one name.
pub(crate) struct ClientProducer<'a> {
    process: AdapterProcess,
    observer: &'a mut Observer,
    name: &'a str,
    input: String,
}

impl<'a> ClientProducer<'a> {
    /// Leaves a transaction open under the client's transactional id, then starts and initializes the client.
    pub(crate) fn start(
        adapter: &Adapter,
        bootstrap: &str,
        observer: &'a mut Observer,
        name: &'a str,
    ) -> Result<Self> {
        let input = format!("{name}-input");
        observer.create_topic(name, PARTITIONS)?;
        observer.create_topic(&input, 1)?;
        for value in ["first", "second"] {
            observer.produce(&input, &[(0, value.to_owned())])?;
        }
        let mut predecessor = observer.init_producer(name)?;
        for partition in 0..PARTITIONS {
            observer.produce_in_transaction(&mut predecessor, name, partition, ABANDONED)?;
        }
        let partitions = PARTITIONS.to_string();
        let output = ["transact", "--bootstrap", bootstrap, "--topic", name, "--partitions", &partitions];
        let identity = ["--transactional-id", name, "--input", &input, "--group", name];
        let process = adapter.start(&[&output[..], &identity].concat())?;
        let mut producer = Self { process, observer, name, input };
        producer.step("init")?;
        Ok(producer)
    }

    pub(crate) fn check_commit(&mut self) -> Result<()> {
        self.begin_and_send("committed")?;
        self.step("commit")?;
        self.wait_for("committed", TransactionState::Committed)
    }

    /// Also checks that the aborted records stay aborted when the next transaction commits.
    pub(crate) fn check_abort(&mut self) -> Result<()> {
        self.begin_and_send("aborted")?;
        self.step("abort")?;
        self.begin_and_send("after-abort")?;
        self.step("commit")?;
        self.wait_for("after-abort", TransactionState::Committed)?;
        self.wait_for("aborted", TransactionState::Aborted)
    }

    /// An offset takes effect when its transaction commits, and not if it aborts.
    pub(crate) fn check_offsets(&mut self) -> Result<()> {
        let transactions =
            [("commit", TransactionState::Committed, -1), ("abort", TransactionState::Aborted, 1)];
        for (end, state, offset_before) in transactions {
            let value = format!("offsets-{end}");
            self.begin_and_send(&value)?;
            self.step("offsets")?;
            let offset = self.observer.committed(self.name, &self.input, 0)?;
            ensure!(offset == offset_before, "the group's offset is {offset} before the {end}");
            self.step(end)?;
            self.wait_for(&value, state)?;
            let offset = self.observer.stable_offset(self.name, &self.input)?;
            ensure!(offset == 1, "the group's offset is {offset} after the {end}");
        }
        Ok(())
    }

    /// The client has fenced its predecessor, and a successor fences the client. The client is unusable afterwards.
    pub(crate) fn check_fencing(&mut self) -> Result<()> {
        self.begin_and_send("fenced")?;
        self.wait_for(ABANDONED, TransactionState::Aborted)?;
        self.observer.init_producer(self.name)?;
        let error = self.process.step("commit")?.context("a fenced producer has committed")?;
        let lowercase = error.to_lowercase();
        // sarama has no text for PRODUCER_FENCED and reports its number.
        let is_fencing = ["fence", "epoch", "code = 90"].iter().any(|text| lowercase.contains(text));
        ensure!(is_fencing, "not a fencing error: {error}");
        self.wait_for("fenced", TransactionState::Aborted)
    }

    fn step(&mut self, step: &str) -> Result<()> {
        match self.process.step(step)? {
            Some(error) => bail!("the step {step:?} failed: {error}"),
            None => Ok(()),
        }
    }

    fn begin_and_send(&mut self, value: &str) -> Result<()> {
        self.step("begin")?;
        for partition in 0..PARTITIONS {
            self.step(&format!("send {partition} {value}"))?;
        }
        self.wait_for(value, TransactionState::Open)
    }

    /// Waits until each partition has the value exactly once, in a transaction with this state.
    fn wait_for(&mut self, value: &str, state: TransactionState) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        for partition in 0..PARTITIONS {
            loop {
                let log = self.observer.transactional_values(self.name, partition)?;
                let states = log.iter().filter(|(stored, _)| stored == value).map(|(_, state)| *state);
                if states.eq([state]) {
                    break;
                }
                ensure!(
                    Instant::now() < deadline,
                    "{value:?} is not {state:?} in partition {partition}: {log:?}"
                );
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }
}

/// Two producers interleave transactions while the client reads. The client must print exactly the committed records.
pub(crate) fn check_read_committed(
    adapter: &Adapter,
    bootstrap: &str,
    observer: &mut Observer,
    topic: &str,
) -> Result<()> {
    observer.create_topic(topic, 1)?;
    let mut aborting = observer.init_producer(&format!("{topic}-aborting"))?;
    let mut committing = observer.init_producer(&format!("{topic}-committing"))?;
    observer.produce_in_transaction(&mut aborting, topic, 0, "aborted")?;
    observer.produce_in_transaction(&mut committing, topic, 0, "interleaved")?;
    observer.produce_in_transaction(&mut aborting, topic, 0, "aborted too")?;
    observer.end_transaction(&mut aborting, false)?;
    observer.end_transaction(&mut committing, true)?;
    observer.produce_in_transaction(&mut aborting, topic, 0, "committed after an abort")?;
    observer.end_transaction(&mut aborting, true)?;
    observer.produce_in_transaction(&mut aborting, topic, 0, "open")?;
    observer.produce(topic, &[(0, "after the open transaction".to_owned())])?;

    let source = ["consume", "--bootstrap", bootstrap, "--topic", topic, "--partitions", "1"];
    let mut consumer =
        adapter.start(&[&source[..], &["--isolation", "read_committed", "--count", "4"]].concat())?;
    let mut expect = |expected: &str| {
        let record =
            consumer.next_record(TIMEOUT)?.with_context(|| format!("{expected:?} did not arrive"))?;
        ensure!(record.value.as_deref() == Some(expected.as_bytes()), "{record:?} instead of {expected:?}");
        Ok(())
    };
    expect("interleaved")?;
    expect("committed after an abort")?;
    // The client has fetched while "open" was open. The abort leaves a marker at the end of the log.
    observer.end_transaction(&mut aborting, false)?;
    expect("after the open transaction")?;
    observer.produce_in_transaction(&mut aborting, topic, 0, "aborted between markers")?;
    observer.end_transaction(&mut aborting, false)?;
    observer.produce_in_transaction(&mut committing, topic, 0, "last")?;
    observer.end_transaction(&mut committing, true)?;
    expect("last")?;
    let rest = consumer.finish()?;
    ensure!(rest.is_empty(), "the client printed more: {rest:?}");
    Ok(())
}
