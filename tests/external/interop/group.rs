//! Three group members consume a topic while records arrive, and one is killed with SIGKILL. The others take over its
//! partitions, and together they see every record.

use super::{
    adapter::{Adapter, AdapterProcess},
    observer::Observer,
    records::Record,
};
use anyhow::{Context as _, Result, ensure};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

const PARTITIONS: usize = 6;
const MEMBERS: usize = 3;
/// The interval at which each partition gets a record.
const PRODUCE_INTERVAL: Duration = Duration::from_millis(100);
/// Much longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Longer than a session (6 s).
const EMPTY_TIMEOUT: Duration = Duration::from_secs(20);

/// The observed state of the group's members.
struct Group<'a> {
    observer: &'a mut Observer,
    topic: &'a str,
    members: Vec<Option<AdapterProcess>>,
    /// Records in each partition.
    produced: i64,
    seen: Vec<BTreeSet<i64>>,
    /// For each partition, the member that received its latest record, and that record's offset.
    latest: Vec<Option<(usize, i64)>>,
}

/// Runs the scenario. The group has the same name as the topic.
pub(crate) fn check_member_failure(
    adapter: &Adapter,
    bootstrap: &str,
    observer: &mut Observer,
    topic: &str,
) -> Result<()> {
    observer.create_topic(topic, i32::try_from(PARTITIONS)?)?;
    let args = ["group", "--bootstrap", bootstrap, "--topic", topic, "--group", topic];
    let members = (0..MEMBERS).map(|_| adapter.start(&args).map(Some)).collect::<Result<_>>()?;
    let (seen, latest) = (vec![BTreeSet::new(); PARTITIONS], vec![None; PARTITIONS]);
    let mut group = Group { observer, topic, members, produced: 0, seen, latest };
    group.produce_until("all three have a share", Group::is_balanced)?;
    let (victim, _) = group.latest[0].context("somebody has partition 0")?;
    let killed_at = group.produced;
    group.kill(victim)?;
    group.produce_until("the survivors have all partitions", |group| {
        group
            .latest
            .iter()
            .all(|last| last.is_some_and(|(member, offset)| member != victim && offset >= killed_at))
    })?;
    let all: BTreeSet<i64> = (0..group.produced).collect();
    group.wait_until("every record is seen", |group| group.seen.iter().all(|seen| *seen == all))?;
    group.stop()
}

impl Group<'_> {
    fn value(partition: i32, offset: i64) -> String {
        format!("{offset} of partition {partition}")
    }

    /// Returns whether each member is the latest reader of some partition and lags on none.
    fn is_balanced(&self) -> bool {
        let owners: BTreeSet<_> = self.latest.iter().flatten().map(|(member, _)| member).collect();
        let keeps_up =
            |last: &Option<(usize, i64)>| last.is_some_and(|(_, offset)| self.produced - offset <= 10);
        owners.len() == MEMBERS && self.latest.iter().all(keeps_up)
    }

    fn produce(&mut self) -> Result<()> {
        let indexes = 0..i32::try_from(PARTITIONS)?;
        let values: Vec<_> = indexes.map(|index| (index, Self::value(index, self.produced))).collect();
        self.observer.produce(self.topic, &values)?;
        self.produced += 1;
        Ok(())
    }

    /// Collects the records that the members have printed.
    fn poll_members(&mut self) -> Result<()> {
        for index in 0..self.members.len() {
            while let Some(member) = &mut self.members[index]
                && let Some(record) = member.next_record(Duration::ZERO)?
            {
                self.observe(index, &record)?;
            }
        }
        Ok(())
    }

    fn observe(&mut self, member: usize, record: &Record) -> Result<()> {
        let partition = usize::try_from(record.partition)?;
        let expected = Self::value(record.partition, record.offset);
        ensure!(
            record.value.as_deref() == Some(expected.as_bytes()),
            "{record:?} where {expected} was written"
        );
        ensure!(
            partition < PARTITIONS && (0..self.produced).contains(&record.offset),
            "{record:?} was not written"
        );
        self.seen[partition].insert(record.offset);
        // A duplicate was delivered before its commit. It does not show which member owns the partition now.
        if self.latest[partition].is_none_or(|(_, offset)| record.offset > offset) {
            self.latest[partition] = Some((member, record.offset));
        }
        Ok(())
    }

    fn produce_until(&mut self, label: &str, reached: impl Fn(&Self) -> bool) -> Result<()> {
        let started = Instant::now();
        while !reached(self) {
            ensure!(started.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {label}; {}", self.state());
            self.produce()?;
            std::thread::sleep(PRODUCE_INTERVAL);
            self.poll_members()?;
        }
        Ok(())
    }

    fn wait_until(&mut self, label: &str, reached: impl Fn(&Self) -> bool) -> Result<()> {
        let started = Instant::now();
        while !reached(self) {
            ensure!(started.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {label}; {}", self.state());
            std::thread::sleep(PRODUCE_INTERVAL);
            self.poll_members()?;
        }
        Ok(())
    }

    fn state(&self) -> String {
        let seen: Vec<usize> = self.seen.iter().map(BTreeSet::len).collect();
        format!("{} records in each partition, seen {seen:?}, the last by {:?}", self.produced, self.latest)
    }

    fn kill(&mut self, victim: usize) -> Result<()> {
        let member = self.members[victim].take().context("a member that lives")?;
        for record in member.kill()? {
            self.observe(victim, &record)?;
        }
        Ok(())
    }

    /// Stops the survivors, and checks that the group is empty and all offsets are committed.
    fn stop(mut self) -> Result<()> {
        let mut survivors: Vec<_> = std::mem::take(&mut self.members).into_iter().flatten().collect();
        survivors.iter_mut().for_each(AdapterProcess::close_input);
        for survivor in survivors {
            survivor.finish()?;
        }
        // Leaving during a rebalance may leave a stale member until its session expires.
        let started = Instant::now();
        loop {
            let described = self.observer.group(self.topic)?;
            if described.group_state == "Empty" && described.members.is_empty() {
                break;
            }
            ensure!(started.elapsed() < EMPTY_TIMEOUT, "left behind is {described:?}");
            std::thread::sleep(PRODUCE_INTERVAL);
        }
        for partition in 0..i32::try_from(PARTITIONS)? {
            let committed = self.observer.committed(self.topic, self.topic, partition)?;
            ensure!(
                committed == self.produced,
                "{committed} of {} is committed in {partition}",
                self.produced
            );
        }
        Ok(())
    }
}
