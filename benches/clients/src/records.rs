//! Measures the CPU time per record of each client on the same broker.
//!
//! A turn is the life of one client, from connecting to closing. Its cost is the user and system time of all threads of this
//! process, which does nothing else meanwhile. In a round, each client produces to a new topic, and then each consumes the same
//! one of these topics, so that all read identical batches. The order of the clients rotates, and the first round is a warm-up.

use crate::{
    broker::Broker,
    cairn, kafka,
    workload::{PARTITIONS, TURN_TIMEOUT, Workload},
};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Admin, Client, Compression, NewTopic};
use rustix::time::{ClockId, clock_gettime};
use std::{num::NonZeroUsize, time::Duration};
use tokio::runtime::Runtime;

#[derive(Clone, Copy, Debug)]
enum Library {
    Cairn,
    RdkafkaAsync,
    RdkafkaBlocking,
}

const LIBRARIES: [Library; 3] = [Library::Cairn, Library::RdkafkaAsync, Library::RdkafkaBlocking];

/// Microseconds of CPU time per record in one round, indexed by [`Library`].
type Costs = [f64; LIBRARIES.len()];

impl Library {
    fn produce(self, broker: &Broker, topic: &str, workload: &Workload) -> Result<()> {
        match self {
            Self::Cairn => block_on(cairn::produce(&broker.grpc, topic, workload)),
            Self::RdkafkaAsync => block_on(kafka::produce_async(&broker.kafka, topic, workload)),
            Self::RdkafkaBlocking => kafka::produce_blocking(&broker.kafka, topic, workload),
        }
    }

    fn consume(self, broker: &Broker, topic: &str, workload: &Workload) -> Result<()> {
        let group = &format!("{topic}-{self:?}");
        match self {
            Self::Cairn => block_on(cairn::consume(&broker.grpc, topic, group, workload)),
            Self::RdkafkaAsync => block_on(kafka::consume_async(&broker.kafka, topic, group, workload)),
            Self::RdkafkaBlocking => kafka::consume_blocking(&broker.kafka, topic, group, workload),
        }
    }
}

/// Prints a table with a row for each workload and direction.
pub(crate) fn compare(broker_program: &str, rounds: usize) -> Result<()> {
    let rounds = NonZeroUsize::new(rounds).context("ROUNDS must be at least 1")?;
    let broker = Broker::start(broker_program)?;
    let (_, librdkafka) = rdkafka::util::get_rdkafka_version();
    println!("Medians and ranges of {rounds} rounds, with librdkafka {librdkafka}.\n");
    println!(
        "| CPU, µs per record | Cairn | rdkafka, async | rdkafka, blocking | Cairn ÷ async | Cairn ÷ blocking |"
    );
    println!("|---|---|---|---|---|---|");
    for (count, value_bytes) in [(1_000_000, 100), (30_000, 10_000)] {
        for compression in [Compression::None, Compression::Lz4] {
            let workload = Workload::new(count, value_bytes, compression);
            let mut producing = Vec::new();
            let mut consuming = Vec::new();
            for round in 0..=rounds.get() {
                let topic = |library| format!("{value_bytes}-{compression}-{round}-{library:?}");
                let topics = LIBRARIES.map(topic);
                let (produced, consumed) = run_round(&broker, &topics, &workload, round)?;
                if round > 0 {
                    producing.push(produced);
                    consuming.push(consumed);
                }
            }
            print_row(&format!("produce {workload}"), &producing);
            print_row(&format!("consume {workload}"), &consuming);
        }
    }
    Ok(())
}

/// Returns the costs of producing and of consuming. `topics` is indexed by [`Library`].
fn run_round(
    broker: &Broker,
    topics: &[String],
    workload: &Workload,
    round: usize,
) -> Result<(Costs, Costs)> {
    for topic in topics {
        let new_topic = NewTopic::named(topic.as_str()).partitions(PARTITIONS);
        administer(broker, async |admin| Ok(admin.create_topic(new_topic).await.map(drop)?))?;
    }
    let produced =
        take_turns(workload, round, |library| library.produce(broker, &topics[library as usize], workload))?;
    for topic in topics {
        let stored = kafka::stored_records(&broker.kafka, topic)?;
        ensure!(stored == workload.count, "{topic} has {stored} records instead of {}", workload.count);
    }
    let input = &topics[Library::RdkafkaBlocking as usize];
    let consumed = take_turns(workload, round, |library| library.consume(broker, input, workload))?;
    for topic in topics {
        administer(broker, async |admin| Ok(admin.delete_topic(topic).await.map(drop)?))?;
    }
    Ok((produced, consumed))
}

fn take_turns(workload: &Workload, round: usize, turn: impl Fn(Library) -> Result<()>) -> Result<Costs> {
    let mut costs = Costs::default();
    for library in LIBRARIES.into_iter().cycle().skip(round).take(LIBRARIES.len()) {
        let before = cpu_time()?;
        turn(library).with_context(|| format!("{library:?} failed with {workload}"))?;
        costs[library as usize] = (cpu_time()? - before).as_secs_f64() * 1e6 / workload.count as f64;
    }
    Ok(costs)
}

fn cpu_time() -> Result<Duration> {
    Ok(clock_gettime(ClockId::ProcessCPUTime).try_into()?)
}

/// Runs `future` on a new runtime, so that none of its tasks remains during the next turn.
fn block_on(future: impl Future<Output = Result<()>>) -> Result<()> {
    Runtime::new()?.block_on(async { tokio::time::timeout(TURN_TIMEOUT, future).await? })
}

fn administer(broker: &Broker, call: impl AsyncFnOnce(Admin) -> Result<()>) -> Result<()> {
    block_on(async { call(Client::connect(broker.grpc.as_str()).await?.admin()).await })
}

/// Prints each library's median, and then the ratios. A ratio compares turns of the same round.
fn print_row(title: &str, rounds: &[Costs]) {
    print!("| {title} |");
    for library in LIBRARIES {
        let [_, median, _] = spread(rounds.iter().map(|costs| costs[library as usize]));
        print!(" {median:.2} |");
    }
    for peer in [Library::RdkafkaAsync, Library::RdkafkaBlocking] {
        let ratios = rounds.iter().map(|costs| costs[Library::Cairn as usize] / costs[peer as usize]);
        let [least, median, most] = spread(ratios);
        print!(" {median:.2} ({least:.2} to {most:.2}) |");
    }
    println!();
}

/// Returns the minimum, the median and the maximum of at least one value.
fn spread(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    let last = values.len() - 1;
    [values[0], values[last / 2].midpoint(values[last.div_ceil(2)]), values[last]]
}
