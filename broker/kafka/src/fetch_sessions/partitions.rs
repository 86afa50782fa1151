//! The partitions of one fetch session: which of them a fetch reads, in which order, and which results the client needs. Does
//! no I/O.
//!
//! Invariant: between fetches, a partition is either due or waits on its replica. It becomes due when the replica wakes it, the
//! client changes it, or its topic's metadata or permissions change.

use cairn_base::ids::MetadataIndex;
use cairn_metadata::Topic;
use cairn_proto::kafka::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Weak},
};
use uuid::Uuid;

/// Each fetch also reads this many partitions in rotation, to report changes that wake no reader, such as a new log start.
pub(super) const SWEEP_PARTITIONS: usize = 4;

/// One partition of a client's fetch.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// Empty if topics are named by id. Shared by all partitions of a topic, because a request can combine very many
    /// partitions with one long name.
    pub(crate) topic: Arc<str>,
    /// Zero where topics are named by name.
    pub(crate) topic_id: Uuid,
    pub(crate) params: FetchPartition,
    /// Identifies the entry in its session. Lower tokens are read first.
    pub(crate) token: u64,
    /// The high watermark and log start that the client received last.
    last_sent: Option<(i64, i64)>,
}

/// Returns the partitions that a request lists.
pub(crate) fn entries(request: &FetchRequest) -> impl Iterator<Item = Entry> + '_ {
    request.topics.iter().flat_map(|FetchTopic { topic, topic_id, partitions }| {
        let topic: Arc<str> = topic.as_str().into();
        partitions.iter().map(move |params| Entry {
            topic: Arc::clone(&topic),
            topic_id: *topic_id,
            params: params.clone(),
            token: 0,
            last_sent: None,
        })
    })
}

#[derive(Debug, Default)]
struct SessionTopic {
    /// The token of each partition.
    tokens: BTreeMap<i32, u64>,
    /// The topic's metadata at the last check. Images share the topics that have not changed.
    checked: Weak<Topic>,
}

/// The partitions of a session.
#[derive(Debug, Default)]
pub(crate) struct SessionPartitions {
    entries: BTreeMap<u64, Entry>,
    topics: HashMap<(Arc<str>, Uuid), SessionTopic>,
    due: BTreeSet<u64>,
    last_token: u64,
    /// The sweep continues below this token. It descends, because busy partitions keep getting higher tokens.
    swept: u64,
    isolation_level: i8,
    checked: Option<MetadataIndex>,
}

impl SessionPartitions {
    /// The numbers of topics and of partitions.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.topics.len(), self.entries.len())
    }

    /// Applies a request's forgotten, added and updated partitions. Returns the tokens of the forgotten ones.
    pub(super) fn apply(&mut self, request: &FetchRequest) -> Vec<u64> {
        let mut forgotten = Vec::new();
        for topic in &request.forgotten_topics_data {
            let key = (topic.topic.as_str().into(), topic.topic_id);
            let Some(SessionTopic { tokens, .. }) = self.topics.get_mut(&key) else { continue };
            forgotten.extend(topic.partitions.iter().filter_map(|index| tokens.remove(index)));
            if tokens.is_empty() {
                self.topics.remove(&key);
            }
        }
        for token in &forgotten {
            self.entries.remove(token);
        }
        let mut listed = entries(request);
        for topic in request.topics.iter().filter(|topic| !topic.partitions.is_empty()) {
            let known = self.topics.entry((topic.topic.as_str().into(), topic.topic_id)).or_default();
            for entry in listed.by_ref().take(topic.partitions.len()) {
                self.last_token += 1;
                let token = *known.tokens.entry(entry.params.partition).or_insert(self.last_token);
                let params = entry.params.clone();
                self.entries.entry(token).or_insert(Entry { token, ..entry }).params = params;
                self.due.insert(token);
            }
        }
        if std::mem::replace(&mut self.isolation_level, request.isolation_level) != request.isolation_level {
            self.due.extend(self.entries.keys());
        }
        forgotten
    }

    /// Marks the partitions of changed topics as due. `find` returns a topic of the image at `index`, if the client may read it.
    pub(crate) fn check_topics(
        &mut self,
        index: MetadataIndex,
        find: impl Fn(&str, Uuid) -> Option<Weak<Topic>>,
    ) {
        if self.checked.replace(index) == Some(index) {
            return;
        }
        for ((name, id), topic) in &mut self.topics {
            let current = find(name, *id);
            if !current.as_ref().is_some_and(|current| current.ptr_eq(&topic.checked)) {
                self.due.extend(topic.tokens.values());
                topic.checked = current.unwrap_or_default();
            }
        }
    }

    /// Returns the partitions to read, in order. The caller passes the result of each to [`Self::complete`].
    pub(crate) fn take_due(&mut self, woken: impl Iterator<Item = u64>) -> Vec<Entry> {
        self.due.extend(woken);
        let rotated = self.entries.range(self.swept..).chain(self.entries.range(..self.swept));
        for (token, _) in rotated.rev().take(SWEEP_PARTITIONS) {
            self.due.insert(*token);
            self.swept = *token;
        }
        std::mem::take(&mut self.due).into_iter().filter_map(|token| self.get(token)).collect()
    }

    pub(crate) fn get(&self, token: u64) -> Option<Entry> {
        self.entries.get(&token).cloned()
    }

    /// Records a partition's result, and returns whether the client needs it. If the result is empty, `park` tries to make the
    /// partition wait on its replica. Any other partition stays due.
    pub(crate) fn complete(&mut self, token: u64, data: &PartitionData, park: impl FnOnce() -> bool) -> bool {
        let Some(entry) = self.entries.get_mut(&token) else { return false };
        let offsets = (data.high_watermark, data.log_start_offset);
        let previous = entry.last_sent.replace(offsets);
        if data.records.as_ref().is_some_and(|records| !records.is_empty()) {
            self.move_to_end(token);
            return true;
        }
        // Errors and redirects are repeated in every response until the client acts on them.
        let is_repeated = !data.error_code.is_none()
            || data.diverging_epoch.end_offset >= 0
            || data.preferred_read_replica >= 0;
        if is_repeated || !park() {
            self.due.insert(token);
        }
        is_repeated || previous != Some(offsets)
    }

    /// Makes the next fetch read a partition last, so that its backlog does not starve the others.
    fn move_to_end(&mut self, token: u64) {
        let Some(mut entry) = self.entries.remove(&token) else { return };
        self.last_token += 1;
        entry.token = self.last_token;
        if let Some(topic) = self.topics.get_mut(&(Arc::clone(&entry.topic), entry.topic_id)) {
            topic.tokens.insert(entry.params.partition, entry.token);
        }
        self.due.insert(entry.token);
        self.entries.insert(entry.token, entry);
    }
}
