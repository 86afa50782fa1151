//! The committed offsets of one group. They are sorted vectors, because the spare room in tree nodes would triple the size of a
//! small group.
//!
//! After a truncation and new appends, a committed offset can refer to a different record. A commit therefore stores the
//! leader epoch of the preceding record, and the next consumer sends it with its first fetch.
//!
//! Offsets for a topic that is missing from the coordinator's image belong to a deleted topic, and may be dropped. Unlike
//! elsewhere, absence is proof here: a commit needs its topic in the image, and every later coordinator has a later image.

use crate::record::CommittedOffset;

/// An offset, without its metadata's characters.
const OFFSET_BYTES: usize = 96;
/// A topic, without its name's characters.
const TOPIC_BYTES: usize = 96;

/// The offsets in one topic. There is at least one.
pub(super) struct TopicOffsets {
    pub(super) name: Box<str>,
    partitions: Vec<(i32, CommittedOffset)>,
    /// Wall-clock time since which this coordinator has seen the group run without the topic, in ms. Not stored.
    pub(super) dropped_ms: Option<i64>,
}

impl TopicOffsets {
    pub(super) fn iter(&self) -> impl Iterator<Item = (i32, &CommittedOffset)> {
        self.partitions.iter().map(|(index, committed)| (*index, committed))
    }

    fn find(&self, index: i32) -> Result<usize, usize> {
        self.partitions.binary_search_by_key(&index, |(index, _)| *index)
    }
}

/// Offsets by topic name and partition index.
#[derive(Default)]
pub(super) struct Offsets {
    topics: Vec<TopicOffsets>,
    bytes: usize,
    last_commit_ms: Option<i64>,
}

impl Offsets {
    pub(super) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// The memory that an offset takes in a topic that has others.
    pub(super) fn bytes_of(committed: &CommittedOffset) -> usize {
        OFFSET_BYTES + committed.metadata.len()
    }

    /// The time of the latest commit, even if its offset was deleted since.
    pub(super) fn last_commit_ms(&self) -> Option<i64> {
        self.last_commit_ms
    }

    pub(super) fn get(&self, topic: &str, index: i32) -> Option<&CommittedOffset> {
        let topic = self.topics.get(self.find(topic).ok()?)?;
        topic.partitions.get(topic.find(index).ok()?).map(|(_, committed)| committed)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, i32, &CommittedOffset)> {
        self.topics
            .iter()
            .flat_map(|topic| topic.iter().map(|(index, committed)| (&*topic.name, index, committed)))
    }

    pub(super) fn topics(&self) -> &[TopicOffsets] {
        &self.topics
    }

    pub(super) fn topics_mut(&mut self) -> &mut [TopicOffsets] {
        &mut self.topics
    }

    pub(super) fn insert(&mut self, name: &str, index: i32, committed: CommittedOffset) {
        let position = self.find(name).unwrap_or_else(|position| {
            let topic = TopicOffsets { name: name.into(), partitions: Vec::new(), dropped_ms: None };
            insert_tightly(&mut self.topics, position, topic);
            self.bytes += TOPIC_BYTES + name.len();
            position
        });
        let Some(topic) = self.topics.get_mut(position) else { return };
        self.bytes += Self::bytes_of(&committed);
        self.last_commit_ms = self.last_commit_ms.max(Some(committed.committed_ms));
        let (Ok(position) | Err(position)) = topic.find(index);
        match topic.partitions.get_mut(position).filter(|(found, _)| *found == index) {
            Some((_, earlier)) => self.bytes -= Self::bytes_of(&std::mem::replace(earlier, committed)),
            None => insert_tightly(&mut topic.partitions, position, (index, committed)),
        }
    }

    pub(super) fn remove(&mut self, name: &str, index: i32) -> Option<CommittedOffset> {
        let position = self.find(name).ok()?;
        let topic = self.topics.get_mut(position)?;
        let (_, removed) = topic.partitions.remove(topic.find(index).ok()?);
        self.bytes -= Self::bytes_of(&removed);
        if topic.partitions.is_empty() {
            self.topics.remove(position);
            self.bytes -= TOPIC_BYTES + name.len();
        }
        Some(removed)
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.topics.binary_search_by(|topic| (*topic.name).cmp(name))
    }
}

/// Inserts an item. A full vector grows by a quarter instead of doubling.
fn insert_tightly<T>(items: &mut Vec<T>, position: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(items.len() / 4 + 1);
    }
    items.insert(position, item);
}
