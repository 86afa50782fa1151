//! A producer's topics: choosing a record's partition, and applying routing changes.

use super::{Effects, State};
use crate::{
    ProduceError, Record,
    batcher::BatchLimits,
    partitioner::StickyPartitioner,
    producer::{ProducerOptions, slot::Slot},
    routing::{RoutingTable, TopicRoute},
};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Topic {
    pub(super) route: Arc<TopicRoute>,
    pub(super) slots: Vec<usize>,
    pub(super) sticky: StickyPartitioner,
}

/// Chooses the partition for a record that has none. Runs no code of the application.
pub(super) fn choose_partition(
    topic: &mut Topic,
    record: &Record,
    record_bytes: usize,
    options: &ProducerOptions,
) -> u32 {
    let route = &topic.route;
    let partitions = route.partition_count();
    let hashed = record.key.as_ref().and_then(|key| options.partitioner.hash(key, partitions));
    hashed.unwrap_or_else(|| {
        let available = |partition| route.partition(partition).is_some_and(|known| known.leader.is_some());
        topic.sticky.next(record_bytes, options.batch_bytes, partitions, available, rand::random)
    })
}

impl State {
    /// Applies one topic's route from the table. Returns false if the table has none.
    pub(crate) fn load_route(&mut self, name: &str, table: &RoutingTable, effects: &mut Effects) -> bool {
        self.reroute_topic(name, table, effects);
        table.topic(name).map(|route| self.add_topic(route, effects)).is_some()
    }

    fn add_topic(&mut self, route: &Arc<TopicRoute>, effects: &mut Effects) {
        if self.closed || self.topics.contains_key(&route.name) {
            return;
        }
        let mut topic =
            Topic { route: Arc::clone(route), slots: Vec::new(), sticky: StickyPartitioner::default() };
        self.add_slots(&mut topic);
        topic.slots.iter().for_each(|index| self.advance(*index, effects));
        self.topics.insert(Arc::clone(&route.name), topic);
    }

    fn add_slots(&mut self, topic: &mut Topic) {
        let limits = BatchLimits {
            batch_bytes: self.options.batch_bytes,
            message_bytes_max: topic.route.message_bytes_max,
            compression: self.options.compression,
            transactional: self.is_transactional(),
        };
        for partition in u32::try_from(topic.slots.len()).unwrap_or(u32::MAX)..topic.route.partition_count() {
            let mut slot = Slot::new(&topic.route, partition, limits, self.identity);
            if self.identity.is_some_and(|identity| identity.generation <= self.retired_generation) {
                slot.window.require_renewal();
            }
            let index = match self.vacant.pop() {
                Some(index) => index,
                None => self.slots.len(),
            };
            match self.slots.get_mut(index) {
                Some(vacant) => *vacant = slot,
                None => self.slots.push(slot),
            }
            topic.slots.push(index);
        }
    }

    /// Applies leader and topic changes from the routing table.
    pub(crate) fn reroute(&mut self, table: &RoutingTable, effects: &mut Effects) {
        let names: Vec<Arc<str>> = self.topics.keys().cloned().collect();
        names.iter().for_each(|name| self.reroute_topic(name, table, effects));
    }

    fn reroute_topic(&mut self, name: &str, table: &RoutingTable, effects: &mut Effects) {
        let Some((name, mut topic)) = self.topics.remove_entry(name) else { return };
        match table.topic(&name) {
            Some(route) if route.topic_id != topic.route.topic_id => self.retire(&topic, effects),
            None if table.is_missing(&name) => self.retire(&topic, effects),
            Some(route) if !Arc::ptr_eq(route, &topic.route) => {
                topic.route = Arc::clone(route);
                self.add_slots(&mut topic);
                self.reroute_slots(&topic, effects);
                self.topics.insert(name, topic);
            }
            _ => drop(self.topics.insert(name, topic)),
        }
    }

    fn reroute_slots(&mut self, topic: &Topic, effects: &mut Effects) {
        for (index, route) in topic.slots.iter().zip(&topic.route.partitions) {
            let Some(slot) = self.slots.get_mut(*index) else { continue };
            slot.limits.message_bytes_max = topic.route.message_bytes_max;
            slot.update_route(*route);
            self.advance(*index, effects);
        }
    }

    /// Fails the batches of a deleted topic and frees its slots.
    fn retire(&mut self, topic: &Topic, effects: &mut Effects) {
        let error = ProduceError::UnknownTopic { topic: topic.route.name.to_string() };
        if !self.is_transactional() {
            self.retired_generation = self.identity.map_or(0, |identity| identity.generation);
        } else if topic
            .slots
            .iter()
            .filter_map(|index| self.slots.get(*index))
            .any(|slot| slot.window.was_used())
        {
            // If the topic reappeared, its new slots would reuse this transaction's sequence numbers.
            self.fail_transaction(error.clone(), effects);
        }
        for index in &topic.slots {
            let Some(slot) = self.slots.get_mut(*index) else { continue };
            let abandoned = slot.abandon(&error);
            slot.route.leader = None;
            self.finish(abandoned, effects);
            self.vacant.push(*index);
        }
    }
}
