//! Finds the jobs that a queue's dead letters name, for `cairn queue redrive --from-letters`.
//!
//! Redrives before feature level 6 appended copies, and committed their position in the dead-letter topic to the group
//! `QUEUE.redrive`. This module only reads that group. The queue itself remembers which letters it has reopened since.

use super::dead_jobs::{Offsets, SelectionArgs};
use crate::support::{failure::Failure, table::printable, values::now_ms};
use cairn_client::{
    Client, ConsumedRecord, GroupError, GroupOffset, OffsetAt, QueueDescription, StartAt,
    dead_letter::{
        Content, Origin, Original, REDRIVE_GROUP_SUFFIX, belongs_to, content_of, original_of,
        remove_mirror_headers,
    },
    single_record::{next_run, read_at},
};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const RECORD_IS_GONE: &str = "its topic no longer has the record";

/// The letters that no earlier redrive has sent.
#[derive(Debug, Default)]
pub(super) struct Letters {
    /// The records that they name.
    pub(super) offsets: Offsets,
    /// The partition and offset of each letter whose record cannot be reopened, and the reason.
    skipped: Vec<(u32, i64, String)>,
    /// The partitions in which a named record could not be read. A later attempt may succeed.
    pub(super) unread: BTreeSet<(String, u32)>,
}

/// A topic that the queue reads.
struct Source {
    id: Option<String>,
    /// The log start of each partition.
    starts: BTreeMap<u32, i64>,
    /// The partitions in which no job has only its letter.
    closed: BTreeSet<u32>,
}

/// How far earlier redrives have come in one partition of the dead-letter topic.
#[derive(Debug, Default)]
struct Position {
    next: i64,
    /// The letters before `next` that they could not send.
    unsent: BTreeSet<i64>,
}

impl Position {
    fn parse(next: i64, metadata: &str) -> Self {
        let unsent = metadata.strip_prefix("unsent:").unwrap_or_default().split(',');
        Self { next, unsent: unsent.filter_map(|offset| offset.parse().ok()).collect() }
    }

    fn first_due(&self) -> i64 {
        self.unsent.first().map_or(self.next, |first| self.next.min(*first))
    }

    fn is_due(&self, offset: i64) -> bool {
        offset >= self.next || self.unsent.contains(&offset)
    }
}

/// Reads the dead-letter `topic` of `queue` up to its current end.
pub(super) async fn read(
    client: &Client,
    queue: &QueueDescription,
    topic: &str,
    selection: &SelectionArgs,
    max_age: Option<Duration>,
) -> Result<Letters, Failure> {
    let admin = client.admin();
    let name = &queue.summary.name;
    let positions = positions(client, name, topic).await?;
    let sources = sources(client, queue).await?;
    let age_ms = |age: Duration| i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    let oldest_ms = max_age.map_or(i64::MIN, |age| now_ms().saturating_sub(age_ms(age)));
    let partitions = Vec::from_iter(0..admin.describe_topic(topic).await?.summary.partitions);
    let starts = admin.list_offsets(topic, &partitions, OffsetAt::Earliest).await?;
    let ends = admin.last_stable_offsets(topic, &partitions).await?;
    let mut letters = Letters::default();
    let no_position = Position::default();
    for (start, end) in starts.iter().zip(&ends) {
        let partition = start.partition;
        let position = positions.get(&partition).unwrap_or(&no_position);
        let mut offset = position.first_due().max(start.offset.unwrap_or(0));
        let end = end.offset.unwrap_or(0);
        if offset >= end {
            continue;
        }
        let reader = client.consumer().assign(topic, [partition]).from(StartAt::Offset(offset));
        let mut reader = Box::pin(reader.build()).await?;
        while offset < end {
            let run = Box::pin(next_run(&mut reader)).await?;
            offset = run.next_offset();
            for letter in run {
                let letter = letter?;
                let is_due = position.is_due(letter.offset) && letter.timestamp_ms >= oldest_ms;
                if is_due && belongs_to(&letter.headers, name) {
                    Box::pin(letters.add(client, &sources, selection, letter)).await?;
                }
            }
        }
    }
    for offsets in letters.offsets.values_mut() {
        offsets.sort_unstable();
        // A failover can repeat a letter.
        offsets.dedup();
    }
    Ok(letters)
}

async fn positions(client: &Client, queue: &str, topic: &str) -> Result<BTreeMap<u32, Position>, GroupError> {
    let offsets = match client.admin().describe_group(&format!("{queue}{REDRIVE_GROUP_SUFFIX}")).await {
        Err(GroupError::Unknown { .. }) => Vec::new(),
        described => described?.offsets,
    };
    let parse = |entry: GroupOffset| (entry.partition, Position::parse(entry.offset, &entry.metadata));
    Ok(offsets.into_iter().filter(|entry| entry.topic == topic).map(parse).collect())
}

async fn sources(client: &Client, queue: &QueueDescription) -> Result<BTreeMap<String, Source>, Failure> {
    let admin = client.admin();
    let mut sources = BTreeMap::new();
    for states in queue.partitions.chunk_by(|left, right| left.topic == right.topic) {
        let Some(topic) = states.first().map(|state| &state.topic) else { continue };
        let partitions: Vec<u32> = states.iter().map(|state| state.partition).collect();
        let found = admin.list_offsets(topic, &partitions, OffsetAt::Earliest).await?;
        let starts = found.iter().map(|start| (start.partition, start.offset.unwrap_or(0))).collect();
        let closed =
            states.iter().filter(|state| state.letters_closed).map(|state| state.partition).collect();
        sources.insert(topic.clone(), Source { id: admin.routed_topic_id(topic).await?, starts, closed });
    }
    Ok(sources)
}

impl Letters {
    async fn add(
        &mut self,
        client: &Client,
        sources: &BTreeMap<String, Source>,
        selection: &SelectionArgs,
        mut letter: ConsumedRecord,
    ) -> Result<(), Failure> {
        remove_mirror_headers(&mut letter.headers);
        let Some(origin) = Origin::of(&letter.headers) else {
            self.skipped.push((letter.partition, letter.offset, "its headers name no record".into()));
            return Ok(());
        };
        if !selection.selects(&origin.topic, origin.partition, origin.offset) {
            return Ok(());
        }
        let source = sources.get(&origin.topic);
        if source.is_some_and(|source| source.closed.contains(&origin.partition)) {
            return Ok(());
        }
        let checked =
            match source.and_then(|source| Some((&source.id, source.starts.get(&origin.partition)?))) {
                None => Err(format!("the queue does not read {}/{}", origin.topic, origin.partition)),
                Some((_, start)) if origin.offset < *start => Err(RECORD_IS_GONE.into()),
                Some((id, _)) if id.is_some() && *id == origin.topic_id => Ok(()),
                Some(_) => {
                    let stored =
                        Box::pin(read_at(client, &origin.topic, origin.partition, origin.offset)).await?;
                    let original = original_of(&stored);
                    if matches!(original, Original::Unknown(_)) {
                        self.unread.insert((origin.topic.clone(), origin.partition));
                    }
                    identify(&origin, &content_of(&letter), letter.timestamp_ms, original)
                }
            };
        match checked {
            Ok(()) => self.offsets.entry((origin.topic, origin.partition)).or_default().push(origin.offset),
            Err(reason) => self.skipped.push((letter.partition, letter.offset, reason)),
        }
        Ok(())
    }

    pub(super) fn skipped_count(&self) -> u64 {
        self.skipped.len() as u64
    }

    pub(super) fn skipped_json(&self) -> Value {
        let entry = |(partition, offset, reason): &(u32, i64, String)| json!({ "partition": partition, "offset": offset, "reason": reason });
        self.skipped.iter().map(entry).collect()
    }

    pub(super) fn skipped_text(&self) -> String {
        let line = |(partition, offset, reason): &(u32, i64, String)| {
            format!("skipped the letter at offset {offset} of partition {partition}: {}\n", printable(reason))
        };
        self.skipped.iter().map(line).collect()
    }
}

/// Decides whether the record at a letter's offset is its job, if the topic's id does not prove it. A link's copy of a topic has
/// another id and the same offsets. In a recreated topic or a mirror's copy, the offset belongs to another job.
fn identify(origin: &Origin, copy: &Content, letter_ms: i64, original: Original) -> Result<(), String> {
    let has_copy = *copy != Content::default();
    match original {
        Original::Found(_, content) if has_copy && content == *copy => Ok(()),
        // The letters of release 0.1.1 have no topic id.
        Original::Found(record_ms, _) if !has_copy && origin.topic_id.is_none() && record_ms <= letter_ms => {
            Ok(())
        }
        Original::Found(..) => {
            Err(format!("topic '{}' may have another record at that offset", origin.topic))
        }
        Original::Expired | Original::Absent => Err(RECORD_IS_GONE.into()),
        Original::Unknown(reason) => Err(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_that_an_earlier_redrive_could_not_send_are_still_due() {
        let position = Position::parse(10, "unsent:3,7");
        assert_eq!(position.first_due(), 3);
        assert_eq!([3, 4, 7, 9, 10].map(|offset| position.is_due(offset)), [true, false, true, false, true]);
        assert_eq!(Position::parse(10, "").first_due(), 10);
    }

    #[test]
    fn letter_of_another_topic_id_needs_an_equal_copy() {
        let content =
            |value: Option<&'static str>| Content { value: value.map(Into::into), ..Content::default() };
        let is_job = |topic_id: Option<&str>, copy, record_ms| {
            let origin =
                Origin { topic: "jobs".into(), topic_id: topic_id.map(Into::into), partition: 0, offset: 5 };
            identify(&origin, &content(copy), 100, Original::Found(record_ms, content(Some("job")))).is_ok()
        };
        assert!(is_job(Some("other"), Some("job"), 200));
        assert!(!is_job(Some("other"), Some("another job"), 0));
        assert!(!is_job(Some("other"), None, 0));
        assert_eq!([0, 200].map(|record_ms| is_job(None, None, record_ms)), [true, false]);
    }
}
