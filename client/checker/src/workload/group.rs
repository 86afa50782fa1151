//! One member of the consumer group. It reads its assigned partitions and commits often. All members except the first
//! repeatedly leave and rejoin. Together they must read every record and never resume below a committed offset.

use super::{Shared, unread::Unread};
use crate::history::{Reader, Reading};
use cairn_client::{ConsumeError, ConsumedRecord, GroupConsumer, GroupEvent, GroupPartition};
use std::{collections::BTreeMap, time::Duration};

/// How often an idle member checks whether it is done.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const COMMIT_INTERVAL: Duration = Duration::from_millis(300);
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);
/// The delay between attempts to join.
const REJOIN_DELAY: Duration = Duration::from_millis(300);

/// Joins, reads and leaves repeatedly until the group has read everything.
pub(super) async fn member(shared: Shared, number: u32) {
    while !is_done(&shared) {
        let builder = shared.client.consumer().group(&*shared.options.topic).topics([&*shared.options.topic]);
        match builder.manual_commit().session_timeout(SESSION_TIMEOUT).build().await {
            Ok(consumer) => {
                let mut member = Member { shared: &shared, number, consumer, readings: BTreeMap::new() };
                member.read().await;
                member.leave().await;
            }
            Err(error) => {
                shared.tally.member_failed(error.to_string());
                tokio::time::sleep(REJOIN_DELAY).await;
            }
        }
    }
}

/// Returns whether the group has committed everything, or has stalled for too long after sending stopped.
fn is_done(shared: &Shared) -> bool {
    let Some(ends) = shared.final_offsets() else { return false };
    unread(shared, &ends).is_none() || shared.tally.group_stalled_for() > shared.options.stall_timeout
}

/// Returns the first partition that the group has not committed to its end.
pub(super) fn unread(shared: &Shared, ends: &[i64]) -> Option<Unread> {
    Unread::first((0..).map(|partition| shared.recorder.known_commit(partition)), ends)
}

struct Member<'a> {
    shared: &'a Shared,
    number: u32,
    consumer: GroupConsumer,
    readings: BTreeMap<u32, Reading>,
}

impl Member<'_> {
    /// Reads until it is time to leave, or until the membership has ended.
    async fn read(&mut self) {
        let joined_at = self.shared.tally.now();
        let mut committed_at = self.shared.tally.now();
        let rejoins = self.number > 0;
        while !is_done(self.shared) {
            let now = self.shared.tally.now();
            if rejoins
                && self.shared.final_offsets().is_none()
                && now.saturating_sub(joined_at) > self.shared.options.rejoin_interval
            {
                return;
            }
            if now.saturating_sub(committed_at) > COMMIT_INTERVAL {
                committed_at = now;
                self.commit().await;
            }
            match tokio::time::timeout(POLL_INTERVAL, self.consumer.next_event()).await {
                Ok(Some(Ok(event))) => self.handle_event(event).await,
                Ok(Some(Err(ConsumeError::Group(error)))) => {
                    return self.shared.tally.member_failed(error.to_string());
                }
                Ok(Some(Err(error))) => self.shared.tally.consumer_failed(error.to_string()),
                Ok(None) => return,
                Err(_) => {}
            }
        }
    }

    async fn handle_event(&mut self, event: GroupEvent) {
        match event {
            GroupEvent::Record(record) => self.record_read(&record),
            GroupEvent::Assigned(partitions) => partitions.iter().for_each(|partition| self.begin(partition)),
            GroupEvent::Revoked(partitions) => {
                self.commit().await;
                self.end(&partitions);
            }
            GroupEvent::Lost(partitions) => self.end(&partitions),
        }
    }

    fn begin(&mut self, GroupPartition { topic, partition }: &GroupPartition) {
        let Some(from) = self.consumer.position(topic, *partition) else { return };
        self.shared.recorder.record_resume(*partition, from);
        self.readings.insert(*partition, Reading::begin(Reader::Member(self.number), *partition, from));
    }

    fn record_read(&mut self, record: &ConsumedRecord) {
        if let Some(reading) = self.readings.get_mut(&record.partition) {
            reading.record_read(record.offset, record.key.as_deref(), record.value.as_deref());
        }
    }

    fn end(&mut self, partitions: &[GroupPartition]) {
        for partition in partitions {
            let ended = self.readings.remove(&partition.partition);
            ended.into_iter().for_each(|reading| self.shared.recorder.add_reading(reading));
        }
    }

    /// Commits the records received so far. If that fails, the next commit covers them.
    async fn commit(&mut self) {
        // A position also covers the transaction markers and aborted records after the last record.
        let position = |partition: &u32| {
            Some((*partition, self.consumer.position(&self.shared.options.topic, *partition)?))
        };
        let offsets: Vec<_> = self.readings.keys().filter_map(position).collect();
        if offsets.is_empty() {
            return;
        }
        match self.consumer.commit().await {
            Ok(()) => {
                let recorder = &self.shared.recorder;
                if offsets.iter().any(|(partition, offset)| *offset > recorder.known_commit(*partition)) {
                    self.shared.tally.group_advanced();
                }
                offsets.iter().for_each(|(partition, offset)| recorder.record_commit(*partition, *offset));
            }
            Err(error) => self.shared.tally.member_failed(error.to_string()),
        }
    }

    async fn leave(mut self) {
        self.commit().await;
        for reading in std::mem::take(&mut self.readings).into_values() {
            self.shared.recorder.add_reading(reading);
        }
        if let Err(error) = self.consumer.close().await {
            self.shared.tally.member_failed(error.to_string());
        }
    }
}
