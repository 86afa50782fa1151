//! Q6: users create one new queue after another on a topic that grows. Each compares the start that the coordinator has
//! stored with the jobs that it sent before and after its worker joined.

use super::{
    SharedHistory, producer,
    rpc::{Request, Response},
};
use crate::simulator::{transactions::Port, world::World};
use anyhow::{Result, ensure};
use cairn_base::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_metadata::Command;
use cairn_record::{BatchBuilder, BatchOptions};
use std::{collections::BTreeMap, rc::Rc, time::Duration};

pub(super) const TOPIC: &str = "growing";
const PARTITIONS_MAX: u32 = 4;
const USERS: [usize; 2] = [8, 9];
/// How long a user waits for the partition that it has requested.
const GROWTH_WAIT: Duration = Duration::from_secs(1);
/// A member without heartbeats keeps its partitions for longer than this.
const PRESENT_FOR: Duration = Duration::from_secs(4);

/// What the users and the operator share.
#[derive(Default)]
pub(super) struct Starts {
    pub(super) topic: Option<TopicId>,
    partitions: u32,
    wants_partition: bool,
    /// The first start offset that was committed for each group and partition.
    pub(super) stored: BTreeMap<(String, TopicPartition), Offset>,
    /// How many queues are not checked yet.
    pub(super) unchecked: usize,
}

impl World {
    /// Starts the users once the topic exists, and later adds the partitions that they request.
    pub(super) fn run_start_users(&mut self) -> Result<()> {
        let latest = self.env.quorum.latest();
        let Some(topic) = latest.names.get(TOPIC).copied() else { return Ok(()) };
        let history = Rc::clone(&self.env.queue_history);
        if history.borrow_mut().starts.topic.replace(topic).is_none() {
            history.borrow_mut().starts.partitions = 1;
            for client in USERS {
                self.spawn(client, &Rc::default(), |port| Box::pin(run(port, Rc::clone(&history), topic)));
            }
        }
        let starts = &mut history.borrow_mut().starts;
        let command = Command::AlterTopic {
            topic,
            partitions: Some(starts.partitions + 1),
            assignment: Vec::new(),
            set: BTreeMap::new(),
            reset: Vec::new(),
        };
        // A new partition could have all its replicas on brokers that have lost data.
        if std::mem::take(&mut starts.wants_partition)
            && self.lossy_count() == 0
            && self.env.quorum.leader.is_some()
            && self.env.quorum.preview(&command).is_ok()
        {
            self.env.quorum.commit(&command)?;
            starts.partitions += 1;
        }
        Ok(())
    }
}

async fn run(port: Port, history: SharedHistory, topic: TopicId) -> Result<()> {
    while !port.history().is_ending() {
        let group = format!("new-{}", port.history().next_number());
        history.borrow_mut().starts.unchecked += 1;
        NewQueue { port: &port, history: &history, topic, group }.check().await?;
        history.borrow_mut().starts.unchecked -= 1;
        port.sleep_ms(0..300).await;
    }
    Ok(())
}

struct NewQueue<'a> {
    port: &'a Port,
    history: &'a SharedHistory,
    topic: TopicId,
    group: String,
}

impl NewQueue<'_> {
    async fn check(&self) -> Result<()> {
        let group = &self.group;
        let old = self.partition(u32::try_from(self.port.pick(0..self.partitions().into()))?);
        let before = self.send_job(old).await?;
        let is_earliest = self.port.chance(0.5);
        if !is_earliest {
            self.repeat(Request::StartAtEnd(old, group.clone())).await;
        }
        let join_began = self.port.now();
        self.repeat(Request::Join(group.clone(), "first")).await;
        let after = self.send_job(old).await?;
        let start = self.start(old).await;
        match is_earliest {
            true => ensure!(
                start == Offset::ZERO,
                "Q6: {group} has the default settings, but starts {old} at {start}"
            ),
            false => ensure!(
                start > before,
                "Q6: {group} starts {old} at {start}, but {before} is older than its join"
            ),
        }
        ensure!(start <= after, "Q6: {group} skips {after} of {old}, which was sent after its join");
        self.history.borrow_mut().counts.starts += 1;
        if is_earliest {
            return self.check_second_worker(join_began).await;
        }
        let Some(added) = self.add_partition().await else { return Ok(()) };
        self.send_job(added).await?;
        let start = self.start(added).await;
        ensure!(start == Offset::ZERO, "Q6: {group} starts the added partition {added} at {start}");
        self.history.borrow_mut().counts.added_partitions += 1;
        Ok(())
    }

    /// Q8: a second Kafka worker does not get all partitions while the first is present.
    async fn check_second_worker(&self, first_began: Duration) -> Result<()> {
        let Response::Heartbeat(update) = Request::Join(self.group.clone(), "second").send(self.port).await
        else {
            return Ok(());
        };
        let assigned = update.assigned.unwrap_or_default().len();
        let is_divided = assigned < usize::try_from(self.partitions().max(2))?;
        ensure!(
            is_divided || self.port.now() > first_began + PRESENT_FOR,
            "Q8: the second worker of {} gets all {assigned} partitions",
            self.group
        );
        Ok(())
    }

    fn partitions(&self) -> u32 {
        self.history.borrow().starts.partitions
    }

    fn partition(&self, index: u32) -> TopicPartition {
        TopicPartition { topic: self.topic, partition: PartitionIndex(index) }
    }

    async fn add_partition(&self) -> Option<TopicPartition> {
        let count = Some(self.partitions()).filter(|count| *count < PARTITIONS_MAX)?;
        let deadline = self.port.now() + GROWTH_WAIT;
        self.history.borrow_mut().starts.wants_partition = true;
        while self.partitions() == count && self.port.now() < deadline {
            self.port.sleep_ms(20..100).await;
        }
        (self.partitions() > count).then(|| self.partition(count))
    }

    /// Returns the offset of an acknowledged job.
    async fn send_job(&self, partition: TopicPartition) -> Result<Offset> {
        loop {
            let (produce, _) =
                producer::jobs(self.port, partition, BatchBuilder::new(BatchOptions::default()))?;
            if let Response::Produced(offset) = Request::Produce(produce).send(self.port).await {
                return Ok(offset);
            }
            self.port.sleep_ms(20..200).await;
        }
    }

    /// Fetches until the partition has a stored start, and returns that.
    async fn start(&self, partition: TopicPartition) -> Offset {
        let key = (self.group.clone(), partition);
        loop {
            self.repeat(Request::Open(partition, self.group.clone())).await;
            if let Some(start) = self.history.borrow().starts.stored.get(&key) {
                return *start;
            }
        }
    }

    /// Sends a request until it succeeds.
    async fn repeat(&self, request: Request) {
        while matches!(request.clone().send(self.port).await, Response::Failed) {
            self.port.sleep_ms(20..200).await;
        }
    }
}
