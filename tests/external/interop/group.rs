//! Group members consume a topic while records arrive and the membership changes. Together they must see every record.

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
/// The interval while the members lag. Some adapters commit each record, so on a slow disk they could never catch up.
const SLOW_PRODUCE_INTERVAL: Duration = Duration::from_secs(2);
/// Much longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Longer than a session (6 s).
const EMPTY_TIMEOUT: Duration = Duration::from_secs(20);

/// Values of `member_type` in a ConsumerGroupDescribe response.
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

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

/// Kills one of three classic members with SIGKILL. The others take over. The group has the same name as the topic.
pub(crate) fn check_member_failure(
    adapter: &Adapter,
    bootstrap: &str,
    observer: &mut Observer,
    topic: &str,
) -> Result<()> {
    let mut group = Group::new(observer, topic)?;
    let args = ["group", "--bootstrap", bootstrap, "--topic", topic, "--group", topic];
    group.members = (0..MEMBERS).map(|_| adapter.start(&args).map(Some)).collect::<Result<_>>()?;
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
    group.stop(|observer| {
        let described = observer.group(topic)?;
        Ok(described.group_state == "Empty" && described.members.is_empty())
    })
}

/// Moves a live group to KIP-848: one such member joins a classic member, and a second one replaces the classic member.
/// The first subscribes by pattern if `by_pattern` is set. The group has the same name as the topic.
pub(crate) fn check_migration(
    adapter: &Adapter,
    bootstrap: &str,
    observer: &mut Observer,
    topic: &str,
    by_pattern: bool,
) -> Result<()> {
    let mut group = Group::new(observer, topic)?;
    let classic = ["group", "--bootstrap", bootstrap, "--topic", topic, "--group", topic];
    let by_name = [&classic[..], &["--protocol", "consumer"]].concat();
    let pattern = format!("^[a-z]{}$", &topic[1..]);
    let first = if by_pattern { [&by_name[..], &["--pattern", &pattern]].concat() } else { by_name.clone() };

    group.members.push(Some(adapter.start(&classic)?));
    group.produce_until("the classic member has all partitions", Group::is_balanced)?;
    group.members.push(Some(adapter.start(&first)?));
    group.produce_until("a classic and a KIP-848 member share the partitions", Group::is_balanced)?;
    group.expect_members(&[(CLASSIC_MEMBER, false), (CONSUMER_MEMBER, by_pattern)])?;
    group.members.push(Some(adapter.start(&by_name)?));
    group.leave(0)?;
    group.produce_until("two KIP-848 members share the partitions", Group::is_balanced)?;
    group.expect_members(&[(CONSUMER_MEMBER, false), (CONSUMER_MEMBER, by_pattern)])?;
    group.stop(|observer| Ok(observer.consumer_group_members(topic)?.is_empty()))
}

impl<'a> Group<'a> {
    /// Creates the topic.
    fn new(observer: &'a mut Observer, topic: &'a str) -> Result<Self> {
        observer.create_topic(topic, i32::try_from(PARTITIONS)?)?;
        let seen = vec![BTreeSet::new(); PARTITIONS];
        let latest = vec![None; PARTITIONS];
        Ok(Self { observer, topic, members: Vec::new(), produced: 0, seen, latest })
    }

    /// Checks each member's type and whether the broker holds a pattern for it. `expected` is sorted.
    fn expect_members(&mut self, expected: &[(i8, bool)]) -> Result<()> {
        let members = self.observer.consumer_group_members(self.topic)?;
        let has_pattern = |regex: &Option<String>| regex.as_ref().is_some_and(|regex| !regex.is_empty());
        let mut found: Vec<_> = members
            .iter()
            .map(|member| (member.member_type, has_pattern(&member.subscribed_topic_regex)))
            .collect();
        found.sort_unstable();
        ensure!(found == expected, "expected members with (type, pattern) {expected:?}, found {members:?}");
        Ok(())
    }

    fn value(partition: i32, offset: i64) -> String {
        format!("{offset} of partition {partition}")
    }

    /// Returns whether the latest readers of the partitions are exactly the running members, and none lags.
    fn is_balanced(&self) -> bool {
        let owners: BTreeSet<_> = self.latest.iter().flatten().map(|(member, _)| *member).collect();
        let running = (0..self.members.len()).filter(|member| self.members[*member].is_some());
        owners.into_iter().eq(running) && self.latest.iter().all(Option::is_some) && !self.is_lagging()
    }

    fn is_lagging(&self) -> bool {
        self.latest.iter().any(|last| self.produced - last.map_or(0, |(_, offset)| offset) > 10)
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
        let mut produced_at = started;
        while !reached(self) {
            ensure!(started.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {label}; {}", self.state());
            if !self.is_lagging() || produced_at.elapsed() >= SLOW_PRODUCE_INTERVAL {
                self.produce()?;
                produced_at = Instant::now();
            }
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

    /// Makes a member leave the group and waits until it has exited.
    fn leave(&mut self, index: usize) -> Result<()> {
        let mut member = self.members[index].take().context("a running member")?;
        member.close_input();
        member.finish()?.iter().try_for_each(|line| self.observe(index, &Record::parse(line)?))
    }

    /// Waits until every record is seen, stops the members, and checks that the group is empty and all offsets are
    /// committed.
    fn stop(mut self, is_empty: impl Fn(&mut Observer) -> Result<bool>) -> Result<()> {
        let all: BTreeSet<i64> = (0..self.produced).collect();
        self.wait_until("every record is seen", |group| group.seen.iter().all(|seen| *seen == all))?;
        let mut survivors: Vec<_> = std::mem::take(&mut self.members).into_iter().flatten().collect();
        survivors.iter_mut().for_each(AdapterProcess::close_input);
        for survivor in survivors {
            survivor.finish()?;
        }
        // Leaving during a rebalance may leave a stale member until its session expires.
        let started = Instant::now();
        while !is_empty(self.observer)? {
            ensure!(started.elapsed() < EMPTY_TIMEOUT, "the group still has members after all have exited");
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
