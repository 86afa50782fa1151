//! Writes the inputs, follows all topics with a read_committed consumer, and times the outputs.

use super::model::{self, DEAD_LETTERS, INPUT, OUTPUTS, PARTITIONS};
use anyhow::{Context as _, Result, bail};
use cairn_client::{Client, ConsumedRecord, Consumer, OffsetAt, StartAt};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{task::JoinSet, time::sleep};

/// The time between two inputs.
const INPUT_INTERVAL: Duration = Duration::from_millis(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Numbers from here on belong to an aborted transaction.
const FIRST_ABORTED: u64 = 1 << 40;

#[derive(Debug, Default)]
struct State {
    next_input: u64,
    are_inputs_stopped: bool,
    /// How many inputs that exceed a limit the producer may still send. Each restarts a sandbox, so a steady rate of them would
    /// outrun a busy machine.
    excesses_due: u32,
    /// The records of all topics, in the order of each partition.
    records: Vec<ConsumedRecord>,
    /// For each function and input partition, the input number and arrival time of the latest output.
    latest: BTreeMap<(&'static str, u32), (u64, Instant)>,
    /// For each function, the longest time between two outputs of one input partition.
    pauses: BTreeMap<&'static str, Duration>,
    /// The topics, partitions and offsets at which the reader stops.
    ends: Option<Vec<(&'static str, u32, Option<i64>)>>,
}

impl State {
    fn take_number(&mut self) -> u64 {
        if model::exceeds_a_limit(self.next_input) {
            match self.excesses_due {
                0 => self.next_input += 1,
                _ => self.excesses_due -= 1,
            }
        }
        self.next_input += 1;
        self.next_input - 1
    }

    fn record(&mut self, record: ConsumedRecord) -> Result<()> {
        if let Some(&(_, function, _)) = OUTPUTS.iter().find(|(topic, ..)| *topic == &*record.topic) {
            let number = model::number(&record)?;
            let now = Instant::now();
            let latest = self.latest.entry((function, model::partition(number))).or_insert((number, now));
            let pause = self.pauses.entry(function).or_default();
            *pause = (*pause).max(now - latest.1);
            *latest = (latest.0.max(number), now);
        }
        self.records.push(record);
        Ok(())
    }
}

/// A running producer and reader. Dropping it aborts both.
#[derive(Debug)]
pub(super) struct Load {
    state: Arc<Mutex<State>>,
    tasks: JoinSet<Result<()>>,
}

fn topics() -> impl Iterator<Item = &'static str> {
    OUTPUTS.iter().map(|(topic, ..)| *topic).chain([INPUT, DEAD_LETTERS])
}

impl Load {
    /// Writes and aborts some inputs, which must have no outcome, and then starts the load.
    pub(super) async fn start(client: &Client) -> Result<Self> {
        let mut producer = client.producer().transactional("aborted-inputs").build().await?;
        let mut transaction = producer.begin();
        for number in FIRST_ABORTED..FIRST_ABORTED + u64::from(PARTITIONS) {
            transaction.send_with_delivery(model::input(number)).await?.await?;
        }
        transaction.abort().await?;
        let reader = topics().fold(client.consumer(), |reader, topic| reader.assign_all(topic));
        let state = Arc::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(read(reader.from(StartAt::Beginning).build().await?, Arc::clone(&state)));
        tasks.spawn(write(client.clone(), Arc::clone(&state)));
        Ok(Self { state, tasks })
    }

    /// Waits until each of the functions has an output, in every input partition, for an input that is sent from now on.
    pub(super) async fn wait_for_outputs(
        &mut self,
        functions: &[&'static str],
        timeout: Duration,
    ) -> Result<()> {
        let first = self.state.lock().next_input;
        let started = Instant::now();
        let mut missing: Vec<_> =
            functions.iter().flat_map(|name| (0..PARTITIONS).map(|partition| (*name, partition))).collect();
        while !missing.is_empty() {
            if let Some(ended) = self.tasks.try_join_next() {
                bail!("the producer or the reader has ended: {ended:?}");
            }
            if started.elapsed() > timeout {
                let state = self.state.lock();
                let latest = |key| state.latest.get(key).map(|(number, at)| (number, at.elapsed()));
                let latest: Vec<_> = missing.iter().map(|key| (key, latest(key))).collect();
                bail!(
                    "no output from input {first} on within {timeout:?}; the latest inputs and their ages: {latest:?}"
                );
            }
            sleep(POLL_INTERVAL).await;
            let state = self.state.lock();
            missing.retain(|key| state.latest.get(key).is_none_or(|(number, _)| *number < first));
        }
        Ok(())
    }

    /// Adds one input that loops and one that exhausts the memory to the next inputs.
    pub(super) fn add_excesses(&self) {
        self.state.lock().excesses_due = 2;
    }

    /// Returns each function's longest pause that has ended since the previous call.
    pub(super) fn take_pauses(&self) -> BTreeMap<&'static str, Duration> {
        std::mem::take(&mut self.state.lock().pauses)
    }

    /// Stops the inputs, and waits for their acknowledgements.
    pub(super) async fn stop_inputs(&mut self) -> Result<()> {
        self.state.lock().are_inputs_stopped = true;
        self.tasks.join_next().await.context("no producer")??
    }

    /// Reads every topic to its high watermark, which waits for open transactions. Returns all committed records.
    pub(super) async fn finish(mut self, client: &Client, timeout: Duration) -> Result<Vec<ConsumedRecord>> {
        let mut ends = Vec::new();
        for topic in topics() {
            let partitions: Vec<_> =
                (0..client.admin().describe_topic(topic).await?.summary.partitions).collect();
            let found = client.admin().list_offsets(topic, &partitions, OffsetAt::Latest).await?;
            ends.extend(found.iter().map(|end| (topic, end.partition, end.offset)));
        }
        self.state.lock().ends = Some(ends);
        let ended = tokio::time::timeout(timeout, self.tasks.join_next()).await;
        ended.context("the reader did not reach the end")?.context("no reader")???;
        Ok(std::mem::take(&mut self.state.lock().records))
    }
}

/// Sends inputs without waiting for earlier ones, so that one partition's outage does not pause the others.
async fn write(client: Client, state: Arc<Mutex<State>>) -> Result<()> {
    let producer = client.producer().build().await?;
    let mut deliveries = Vec::new();
    while !state.lock().are_inputs_stopped {
        let number = state.lock().take_number();
        deliveries.push(producer.send(model::input(number)).await?);
        sleep(INPUT_INTERVAL).await;
    }
    for delivery in deliveries {
        // A full disk may reject an input. The check uses the inputs that the reader finds.
        let _ = delivery.await;
    }
    Ok(())
}

async fn read(mut reader: Consumer, state: Arc<Mutex<State>>) -> Result<()> {
    loop {
        let is_read =
            |&(topic, partition, end): &(&str, u32, Option<i64>)| reader.position(topic, partition) >= end;
        if state.lock().ends.as_ref().is_some_and(|ends| ends.iter().all(is_read)) {
            return Ok(());
        }
        let Ok(next) = tokio::time::timeout(POLL_INTERVAL, reader.next_batch()).await else { continue };
        for record in next.context("the client is closed")?? {
            state.lock().record(record?)?;
        }
    }
}
