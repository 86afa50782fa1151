//! Keeps a retried record from undoing a later record with its key. Its outputs follow those of later records, so they would win.
//!
//! * In any topic, a retried deletion has no effect if the input has a later value for its key.
//! * In a compacted topic, an output is dropped if the topic has a newer one for its key. Other topics get every output.
//!
//! An output has its input's timestamp, which orders it unless the input partition shows the order. If neither does, the letter stays.

use super::{
    input_keys::{InputKeys, Last, Remaining, scan},
    retry::{Produced, Retry},
};
use crate::{PoolError, topics::setting};
use cairn_client::{AdminError, Client, ConsumedRecord, OffsetAt};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, HashMap},
};

/// An output topic that is compacted, or may be.
#[derive(Debug)]
struct Compacted {
    partitions: u32,
    /// Whether the caller may see its settings. If not, it is not read either.
    is_known: bool,
    /// Whether it stores its producers' timestamps.
    keeps_timestamps: bool,
    /// The current record for each key of the retries' outputs, unless it is older than all of them.
    current: HashMap<Vec<u8>, Option<Current>>,
}

/// The record that gives a key its value in an output topic.
#[derive(Clone, Copy, Debug)]
struct Current {
    timestamp_ms: i64,
    /// The partition and offset of its input, if this commit writes it.
    origin: Option<(u32, i64)>,
}

/// What is known about one output of a retried record.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    /// The partition and offset of that record.
    origin: (u32, i64),
    /// `None` if the output gets the time at which it is written.
    timestamp_ms: Option<i64>,
    /// The input's last record with the output's key, if the retried record has that key too.
    last: Option<Last>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Write,
    Drop,
    /// The order is unknown.
    Postpone,
}

impl Candidate {
    fn of(retry: &Retry, output: &Produced, topic: &Compacted, input: &InputKeys) -> Self {
        Self {
            origin: (retry.letter.partition, retry.letter.offset),
            timestamp_ms: output.record.explicit_timestamp_ms().filter(|_| topic.keeps_timestamps),
            last: input.last(retry).filter(|_| output.key == retry.input_key),
        }
    }

    fn is_last(self) -> bool {
        self.last.is_some_and(|last| last.offset == self.origin.1)
    }

    /// No output of a later record has a lower timestamp, as far as is known.
    fn earliest_ms(self) -> Option<i64> {
        self.timestamp_ms.map(|own| self.last.map_or(own, |last| own.min(last.timestamp_ms)))
    }

    fn decide(self, current: Option<Current>) -> Decision {
        let (partition, offset) = self.origin;
        let later = self.last.filter(|last| last.offset > offset);
        let Some(current) = current else {
            // Compaction may have removed the deletion.
            let is_deleted = later.is_some_and(|later| later.is_tombstone);
            return if is_deleted { Decision::Drop } else { Decision::Write };
        };
        if let Some((_, other)) = current.origin.filter(|origin| origin.0 == partition) {
            return if other > offset { Decision::Drop } else { Decision::Write };
        }
        // The later record may have had no output, so it supersedes this one only if `current` cannot come from an earlier record.
        if let Some(later) = later.filter(|later| later.timestamp_ms <= current.timestamp_ms) {
            let is_from_later = later.timestamp_ms == current.timestamp_ms && later.tie_start >= offset;
            return if is_from_later { Decision::Drop } else { Decision::Postpone };
        }
        match (self.timestamp_ms.map(|own| current.timestamp_ms.cmp(&own)), self.is_last()) {
            (Some(Ordering::Less), _) | (Some(Ordering::Equal) | None, true) => Decision::Write,
            (Some(Ordering::Greater), false) => Decision::Drop,
            // With a greater timestamp, either the timestamps go back or the key has moved to another partition.
            (Some(Ordering::Greater), true) | (Some(Ordering::Equal) | None, false) => Decision::Postpone,
        }
    }
}

/// Checks the outputs of a redrive before each commit.
#[derive(Debug)]
pub(super) struct Overwrites {
    input: InputKeys,
    /// Whether the caller vouches for a tombstone whose key the input no longer has.
    trusts_expired: bool,
}

impl Overwrites {
    pub(super) fn new(input: String, trusts_expired: bool) -> Self {
        Self { input: InputKeys::new(input), trusts_expired }
    }

    /// Removes the outputs that would undo later records, and keeps the letters for which that is unknown.
    pub(super) async fn check(
        &mut self,
        client: &Client,
        retries: &mut [Retry],
        remaining: Remaining<'_>,
    ) -> Result<(), PoolError> {
        let mut topics = Box::pin(compacted_topics(client, retries)).await?;
        let needs_input = |retry: &&Retry| {
            let keeps_key = |output: &Produced| {
                output.key == retry.input_key && topics.contains_key(output.record.topic())
            };
            retry.is_deletion() || retry.outputs().iter().any(keeps_key)
        };
        let selected: Vec<&Retry> = retries.iter().filter(needs_input).collect();
        Box::pin(self.input.read(client, &selected, remaining)).await?;
        for (name, topic) in topics.iter_mut().filter(|(_, topic)| topic.is_known) {
            Box::pin(self.read_output(client, name, topic, retries)).await?;
        }
        for retry in retries {
            self.check_deletion(retry);
            self.check_outputs(retry, &mut topics);
        }
        Ok(())
    }

    fn check_deletion(&self, retry: &mut Retry) {
        if !retry.is_deletion() {
            return;
        }
        match self.input.last(retry) {
            Some(last) if !last.is_tombstone && retry.is_tombstone => {
                retry.retain_outputs(|output| !output.is_tombstone);
            }
            Some(last) if !last.is_tombstone && last.offset > retry.letter.offset => {
                let key = retry.input_key.clone();
                retry.retain_outputs(|output| !output.is_tombstone || output.key != key);
            }
            None if !self.trusts_expired => retry.postpone(
                "the input no longer has the deletion, so its key may have been written again: to delete the key anyway, \
                 run cairn function redrive with --trust-copies",
            ),
            _ => {}
        }
    }

    fn check_outputs(&self, retry: &mut Retry, topics: &mut BTreeMap<String, Compacted>) {
        let mut is_kept = Vec::new();
        for output in retry.outputs() {
            let name = output.record.topic();
            let (Some(key), Some(topic)) = (&output.key, topics.get(name)) else {
                is_kept.push(true);
                continue;
            };
            let candidate = Candidate::of(retry, output, topic, &self.input);
            if !topic.is_known && !candidate.is_last() {
                let reason = format!(
                    "if topic {name} is compacted, the output could overwrite a newer one: to check that, the redrive needs \
                     describe-configs and read on that topic"
                );
                return retry.postpone(&reason);
            }
            let decision = candidate.decide(topic.current.get(key).copied().flatten());
            if decision == Decision::Postpone {
                let reason = format!(
                    "the compacted topic {name} has a record with the output's key, and the timestamps do not show which is \
                     newer: if this record is the current one, produce it to the input again"
                );
                return retry.postpone(&reason);
            }
            is_kept.push(decision == Decision::Write);
        }
        let mut is_kept = is_kept.into_iter();
        retry.retain_outputs(|_| is_kept.next().unwrap_or(true));
        // A letter that has failed again follows those of later records.
        let origin = Some((retry.letter.partition, retry.letter.offset));
        for Produced { record, key, .. } in retry.outputs() {
            if let (Some(key), Some(topic)) = (key, topics.get_mut(record.topic())) {
                let timestamp_ms = record.explicit_timestamp_ms().unwrap_or(i64::MIN);
                topic.current.insert(key.clone(), Some(Current { timestamp_ms, origin }));
            }
        }
    }

    /// Fills [`Compacted::current`]. It reads to the high watermark, and so waits for a worker's open transaction.
    async fn read_output(
        &self,
        client: &Client,
        name: &str,
        topic: &mut Compacted,
        retries: &[Retry],
    ) -> Result<(), PoolError> {
        let mut since_ms = Some(i64::MAX);
        for retry in retries {
            for output in retry.outputs().iter().filter(|output| output.record.topic() == name) {
                since_ms = since_ms.min(Candidate::of(retry, output, topic, &self.input).earliest_ms());
                topic.current.extend(output.key.clone().map(|key| (key, None)));
            }
        }
        let admin = client.admin();
        let numbers = Vec::from_iter(0..topic.partitions);
        let from = since_ms.filter(|ms| *ms >= 0).map_or(OffsetAt::Earliest, OffsetAt::Timestamp);
        let ends = admin.list_offsets(name, &numbers, OffsetAt::Latest).await?;
        let stable = admin.last_stable_offsets(name, &numbers).await?;
        let starts = admin.list_offsets(name, &numbers, from).await?;
        for ((start, stable), end) in starts.iter().zip(&stable).zip(&ends) {
            let offsets = start.offset.or(stable.offset).unwrap_or(0)..end.offset.unwrap_or(0);
            let visit = |record: ConsumedRecord| {
                if let Some(current) = record.key.as_deref().and_then(|key| topic.current.get_mut(key)) {
                    *current = Some(Current { timestamp_ms: record.timestamp_ms, origin: None });
                }
                true
            };
            Box::pin(scan(client, name, end.partition, offsets, visit)).await?;
        }
        Ok(())
    }
}

/// Looks up the topics of the outputs that have keys, and returns those that may be compacted.
async fn compacted_topics(
    client: &Client,
    retries: &[Retry],
) -> Result<BTreeMap<String, Compacted>, AdminError> {
    let keyed = retries.iter().flat_map(Retry::outputs).filter(|output| output.key.is_some());
    let mut names: Vec<&str> = keyed.map(|output| output.record.topic()).collect();
    names.sort_unstable();
    names.dedup();
    let admin = client.admin();
    let mut topics = BTreeMap::new();
    for name in names {
        let described = Box::pin(admin.describe_topic(name)).await?;
        let policy = setting(&described, "cleanup.policy");
        if policy.is_none_or(|policy| policy.contains("compact")) {
            let topic = Compacted {
                partitions: described.summary.partitions,
                is_known: policy.is_some(),
                keeps_timestamps: setting(&described, "message.timestamp.type") != Some("LogAppendTime"),
                current: HashMap::new(),
            };
            topics.insert(name.to_owned(), topic);
        }
    }
    Ok(topics)
}

#[cfg(test)]
mod tests {
    use super::{
        Decision::{Drop, Postpone, Write},
        *,
    };

    #[test]
    fn output_is_written_only_if_its_key_has_nothing_newer() {
        let value = |offset, timestamp_ms| {
            Some(Last { offset, timestamp_ms, is_tombstone: false, tie_start: offset })
        };
        let tombstone = Some(Last { offset: 6, timestamp_ms: 110, is_tombstone: true, tie_start: 6 });
        let tied = Some(Last { offset: 6, timestamp_ms: 100, is_tombstone: false, tie_start: 4 });
        let stored = |timestamp_ms| Some(Current { timestamp_ms, origin: None });
        let retried = |offset| Some(Current { timestamp_ms: 100, origin: Some((0, offset)) });
        for (case, last, current, expected) in [
            ("a new key", None, None, Write),
            ("an older output", None, stored(90), Write),
            ("a newer output", None, stored(110), Drop),
            ("a tie", None, stored(100), Postpone),
            ("a tie with an earlier record", value(5, 100), stored(100), Write),
            ("a tie with a later record", value(6, 100), stored(100), Drop),
            ("a tie with an earlier and a later record", tied, stored(100), Postpone),
            ("an output that is newer than the last record", value(6, 105), stored(110), Postpone),
            ("a later record with a lower timestamp", value(6, 90), stored(90), Drop),
            ("a later record without an output", value(6, 110), stored(90), Write),
            ("a newer output without a later record", value(5, 100), stored(110), Postpone),
            ("a compacted deletion", tombstone, None, Drop),
            ("an earlier letter", None, retried(4), Write),
            ("a later letter", None, retried(6), Drop),
        ] {
            let candidate = Candidate { origin: (0, 5), timestamp_ms: Some(100), last };
            assert_eq!(candidate.decide(current), expected, "{case}");
        }
        let restamped = Candidate { origin: (0, 5), timestamp_ms: None, last: None };
        assert_eq!(restamped.decide(stored(110)), Postpone);
    }
}
