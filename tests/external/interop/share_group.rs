//! Members of a share group acknowledge each delivery as the record's value directs. Every record must get exactly the
//! deliveries that its value lists, and the failed ones must become dead letters.

use super::{
    adapter::{Adapter, AdapterProcess},
    observer::Observer,
};
use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// The acknowledgements that an adapter may support.
pub(crate) const ACTIONS: [&str; 4] = ["accept", "release", "reject", "renew"];

const PARTITIONS: i32 = 2;
const DELIVERY_LIMIT: &str = "3";
/// The records' values: an action for each delivery. The last value reaches the delivery limit.
const VALUES: [&str; 5] = ["accept", "release accept", "reject", "renew", "release release release"];
const PRODUCE_INTERVAL: Duration = Duration::from_millis(50);
/// Much longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(90);

/// One line of the `share` command's output.
#[derive(Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(deny_unknown_fields)]
struct Delivery {
    partition: i32,
    offset: i64,
    count: usize,
    action: String,
}

struct Member {
    process: AdapterProcess,
    /// The actions that the group's records have and that this member has not performed yet.
    untried: BTreeSet<&'static str>,
}

#[derive(Default)]
struct Deliveries {
    /// The deliveries that the produced records must still get.
    expected: BTreeSet<Delivery>,
    /// The values that the dead-letter topic must get.
    dead: Vec<&'static str>,
}

/// Runs one member for each adapter in the group `name`, which reads a topic of the same name. The records use only
/// the actions that all members support.
pub(crate) fn check(adapters: &[&Adapter], bootstrap: &str, name: &str) -> Result<()> {
    let mut observer = Observer::connect(bootstrap)?;
    let dead_letters = format!("{name}-dead");
    create_queue(&mut observer, name, &dead_letters)?;
    let all_support = |action: &str| adapters.iter().all(|adapter| adapter.info.has_acknowledgement(action));
    let values: Vec<_> = VALUES.into_iter().filter(|value| value.split(' ').all(all_support)).collect();
    let start = |adapter: &&Adapter| {
        let process =
            adapter.start(&["share", "--bootstrap", bootstrap, "--topic", name, "--group", name])?;
        Ok(Member { process, untried: values.iter().flat_map(|value| value.split(' ')).collect() })
    };
    let mut members: Vec<Member> = adapters.iter().map(start).collect::<Result<_>>()?;
    let started = Instant::now();
    // Partitions move until the last member has joined, and the delivery counts must not depend on that.
    while observer.assigned_share_members(name)? < members.len() {
        ensure!(started.elapsed() < TIMEOUT, "not all members have joined");
        std::thread::sleep(PRODUCE_INTERVAL);
    }

    let mut deliveries = Deliveries::default();
    let mut end = 0;
    loop {
        let untried: Vec<_> = members.iter().map(|member| &member.untried).collect();
        ensure!(
            started.elapsed() < TIMEOUT,
            "untried: {untried:?}, missing: {:?}",
            deliveries.expected.first()
        );
        if untried.iter().any(|actions| !actions.is_empty()) {
            for value in &values {
                let records: Vec<_> = (0..PARTITIONS).map(|index| (index, (*value).to_owned())).collect();
                observer.produce(name, &records)?;
                deliveries.expect(end, value);
                end += 1;
            }
        } else if deliveries.expected.is_empty() {
            break;
        }
        std::thread::sleep(PRODUCE_INTERVAL);
        members.iter_mut().try_for_each(|member| deliveries.collect(member))?;
    }

    members.iter_mut().for_each(|member| member.process.close_input());
    for member in members {
        let lines = member.process.finish()?;
        ensure!(lines.is_empty(), "unexpected deliveries: {lines:?}");
    }
    // A record is finished once its dead letter is written.
    while observer.share_offsets(name)? != [(end, 0); PARTITIONS as usize] {
        ensure!(started.elapsed() < TIMEOUT, "{:?} with {end} records each", observer.share_offsets(name)?);
        std::thread::sleep(PRODUCE_INTERVAL);
    }
    let found = observer.read(&dead_letters, 0, 0)?.into_iter();
    let found = found.map(|(record, _)| Ok(String::from_utf8(record.value.context("a value")?)?));
    let mut found: Vec<String> = found.collect::<Result<_>>()?;
    found.sort_unstable();
    deliveries.dead.sort_unstable();
    ensure!(found == deliveries.dead, "{} dead letters instead of {}", found.len(), deliveries.dead.len());
    Ok(())
}

fn create_queue(observer: &mut Observer, name: &str, dead_letters: &str) -> Result<()> {
    observer.create_topic(name, PARTITIONS)?;
    observer.create_topic(dead_letters, 1)?;
    observer.enable_dead_letters(dead_letters)?;
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("share.delivery.count.limit", DELIVERY_LIMIT),
        ("errors.deadletterqueue.topic.name", dead_letters),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    observer.configure_group(name, &settings)
}

impl Deliveries {
    /// Adds the deliveries of the records that the partitions have at `offset`.
    fn expect(&mut self, offset: i64, value: &'static str) {
        for partition in 0..PARTITIONS {
            let delivery = |(count, action)| Delivery { partition, offset, count, action };
            self.expected.extend((1..).zip(value.split(' ').map(str::to_owned)).map(delivery));
            if value.ends_with("reject") || value.ends_with("release") {
                self.dead.push(value);
            }
        }
    }

    /// Checks the deliveries that a member has printed.
    fn collect(&mut self, member: &mut Member) -> Result<()> {
        while let Some(line) = member.process.next_line(Duration::ZERO)? {
            let delivery: Delivery = serde_json::from_str(&line)?;
            ensure!(self.expected.remove(&delivery), "unexpected or repeated: {delivery:?}");
            member.untried.remove(delivery.action.as_str());
        }
        Ok(())
    }
}
