//! Records the event `queue_records_dead`. A queue's first dead record is reported at once, and later ones together, over
//! all partitions that this broker leads.

use crate::Queues;
use cairn_base::ids::TopicPartition;
use cairn_coordinator::share::delivery::Deaths;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The least time between two events of one queue.
const INTERVAL: Duration = Duration::from_secs(10);

/// The content of one event.
#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    rejected: u64,
    at_limit: u64,
    /// Each is `topic/partition:offset`.
    examples: Vec<String>,
}

/// The next event of each queue that has a reporter.
#[derive(Default)]
struct Tallies(BTreeMap<Arc<str>, Tally>);

impl Tallies {
    /// Returns whether the caller has become the queue's reporter.
    fn add(&mut self, group: &Arc<str>, partition: &str, deaths: &Deaths) -> bool {
        let is_first = !self.0.contains_key(group);
        let tally = self.0.entry(Arc::clone(group)).or_default();
        tally.rejected += deaths.rejected;
        tally.at_limit += deaths.at_limit;
        let room = Deaths::OFFSETS_MAX.saturating_sub(tally.examples.len());
        tally.examples.extend(deaths.offsets.iter().take(room).map(|offset| format!("{partition}:{offset}")));
        is_first
    }

    /// Returns the reporter's next event. After `None`, the queue has no reporter.
    fn take(&mut self, group: &Arc<str>) -> Option<Tally> {
        let tally = self.0.remove(group).filter(|tally| *tally != Tally::default())?;
        self.0.insert(Arc::clone(group), Tally::default());
        Some(tally)
    }
}

/// Reports the dead records of all queues on this broker.
#[derive(Default)]
pub(super) struct DeathEvents(Mutex<Tallies>);

impl DeathEvents {
    /// Adds durable deaths to the queue's next event. If no other call records the queue's events, this one does, until an
    /// interval has passed without a death.
    pub(super) async fn report(
        &self,
        queues: &Queues,
        group: Arc<str>,
        partition: TopicPartition,
        deaths: Deaths,
    ) {
        if deaths.offsets.is_empty() {
            return;
        }
        let name = match queues.base.image().topic(partition.topic) {
            Some(topic) => format!("{}/{}", topic.name, partition.partition),
            None => partition.to_string(),
        };
        if !self.0.lock().add(&group, &name, &deaths) {
            return;
        }
        while let Some(tally) = self.take(&group) {
            let dead_letter_topic = queues.base.image().share_settings(&group).dead_letter_topic;
            log(&group, dead_letter_topic.as_deref(), &tally);
            queues.base.sleep(INTERVAL).await;
        }
    }

    fn take(&self, group: &Arc<str>) -> Option<Tally> {
        self.0.lock().take(group)
    }
}

fn log(group: &str, dead_letter_topic: Option<&str>, tally: &Tally) {
    let rejected = tally.rejected;
    let at_delivery_limit = tally.at_limit;
    let examples = tally.examples.join(", ");
    match dead_letter_topic {
        Some(dead_letter_topic) => tracing::info!(
            event = "queue_records_dead",
            group,
            rejected,
            at_delivery_limit,
            examples,
            dead_letter_topic,
            "a queue gave up on records and wrote their dead letters"
        ),
        None => tracing::warn!(
            event = "queue_records_dead",
            group,
            rejected,
            at_delivery_limit,
            examples,
            "a queue gave up on records and keeps them as dead jobs: redrive or discard them"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::ids::Offset;

    #[test]
    fn deaths_during_an_interval_share_one_event() {
        let mut tallies = Tallies::default();
        let group: Arc<str> = "workers".into();
        let deaths = Deaths { rejected: 2, at_limit: 4, offsets: (0..6).map(Offset).collect() };
        assert!(tallies.add(&group, "jobs/0", &deaths));
        assert_eq!(tallies.take(&group).unwrap().examples.len(), 6);

        assert!(!tallies.add(&group, "jobs/0", &deaths));
        assert!(!tallies.add(&group, "jobs/1", &deaths));
        assert!(tallies.add(&Arc::from("other"), "jobs/0", &deaths));
        let tally = tallies.take(&group).unwrap();
        assert_eq!((tally.rejected, tally.at_limit), (4, 8));
        assert_eq!(tally.examples[5..].join(" "), "jobs/0:5 jobs/1:0 jobs/1:1 jobs/1:2 jobs/1:3");

        assert_eq!(tallies.take(&group), None);
        assert!(tallies.add(&group, "jobs/0", &deaths), "the reporter has ended");
    }
}
