//! The queue workload. Workers of one share group consume two topics, while producers write plain batches and transactions.
//! Brokers run the real `Queues`.
//!
//! `history` checks Q1 to Q5, Q7 and Q11, `starts` Q6 and Q8, and `faults` Q9 and Q10. The clients and the brokers' coordinators are those of the
//! transactional workload.

mod counts;
mod faults;
mod history;
mod listener;
mod operator;
mod producer;
mod rpc;
mod starts;
mod worker;

pub use counts::QueueCounts;
pub use faults::QueueFault;
pub(super) use history::SharedHistory;
pub(super) use listener::QueueListener;
pub(super) use rpc::{Request, Response};

use super::{transactions::Port, world::World};
use anyhow::{Result, ensure};
use cairn_base::ids::{PartitionIndex, TopicPartition};
use cairn_coordinator::OFFSETS_TOPIC;
use rand::RngExt;
use std::{rc::Rc, time::Duration};

const GROUP: &str = "workers";
/// The topics that the group reads. The operator deletes records of the first, and the second may be compacted.
const JOBS: [&str; 2] = ["jobs-0", "jobs-1"];
const DEAD_LETTERS: &str = "dead-letters";
/// Q3: how long a healthy cluster may take to finish all records.
const FINISHED_WITHIN: Duration = Duration::from_secs(45);

/// The partitions of the workload. Each topic has one.
#[derive(Clone, Copy, Debug)]
struct Layout {
    queues: [TopicPartition; 2],
    dead_letters: TopicPartition,
    offsets: TopicPartition,
}

impl Layout {
    fn any_queue(&self, port: &Port) -> TopicPartition {
        let [first, second] = self.queues;
        if port.chance(0.5) { first } else { second }
    }
}

/// The progress of the workload.
#[derive(Default)]
pub(super) struct Workload {
    layout: Option<Layout>,
    /// Since when the cluster has been healthy after the last fault.
    healthy_since: Option<Duration>,
}

impl Workload {
    /// The partitions that the group reads, once the clients run.
    pub(super) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.layout.into_iter().flat_map(|layout| layout.queues)
    }

    /// Returns the partition whose records the operator deletes, once the clients run.
    pub(super) fn deletable(&self) -> Option<TopicPartition> {
        self.layout.map(|layout| layout.queues[0])
    }
}

impl World {
    /// Creates the topics and starts the clients. Later, deletes the start of a queue now and then.
    pub(super) fn run_queue_clients(&mut self) -> Result<()> {
        let fault = self.env.settings.queue_fault;
        if let Some(partition) = self.queues.deletable() {
            if fault.is_some() {
                return Ok(());
            }
            self.delete_output(partition);
            return self.run_start_users();
        }
        self.create_queue_topics()?;
        let latest = self.env.quorum.latest();
        let only = |name| {
            latest.names.get(name).map(|topic| TopicPartition { topic: *topic, partition: PartitionIndex(0) })
        };
        let [Some(first), Some(second), Some(dead_letters), Some(offsets)] =
            [JOBS[0], JOBS[1], DEAD_LETTERS, OFFSETS_TOPIC].map(only)
        else {
            return Ok(());
        };
        let layout = Layout { queues: [first, second], dead_letters, offsets };
        self.queues.layout = Some(layout);
        let history = Rc::clone(&self.env.queue_history);
        history.borrow_mut().begin(layout, &latest);
        if let Some(fault) = fault {
            self.spawn_fault_clients(fault, layout);
            return Ok(());
        }
        self.spawn(0, &Rc::default(), |port| Box::pin(producer::run_plain(port, layout)));
        self.spawn(1, &Rc::default(), |port| Box::pin(producer::run_transactional(port, layout)));
        let skips_ahead = self.env.settings.stalled_metadata;
        if skips_ahead || self.env.random.random_bool(0.25) {
            self.spawn(2, &Rc::default(), |port| {
                Box::pin(operator::run_resets(port, layout, Rc::clone(&history), skips_ahead))
            });
        }
        for client in [7, 10] {
            let history = Rc::clone(&history);
            self.spawn(client, &Rc::default(), |port| {
                Box::pin(operator::run_redrives(port, layout, history))
            });
        }
        for client in 3..self.env.random.random_range(5..=7) {
            let history = Rc::clone(&history);
            let id = format!("worker-{client}");
            self.spawn(client, &Rc::default(), |port| Box::pin(worker::run(port, layout, history, id)));
        }
        Ok(())
    }

    /// Returns whether the group has finished every record. `is_healthy` is whether the cluster has recovered.
    pub(super) fn has_queue_workload_ended(&mut self, is_healthy: bool) -> Result<bool> {
        let now = self.env.now();
        if !is_healthy || self.queues.layout.is_none() {
            self.queues.healthy_since = None;
            return Ok(false);
        }
        let healthy_for = now - *self.queues.healthy_since.get_or_insert(now);
        let Some(unfinished) = self.env.queue_history.borrow().unfinished() else { return Ok(true) };
        ensure!(healthy_for < FINISHED_WITHIN, "Q3: {unfinished}, after {healthy_for:?} without a fault");
        Ok(false)
    }
}
