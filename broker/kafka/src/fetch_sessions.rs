//! Fetch sessions (KIP-227). A client lists its partitions once and then sends only changes, and responses contain only
//! the partitions with updates. Does no I/O and holds its one lock only briefly.
//!
//! Invariants: one request at a time uses a session, because it removes the session and puts it back. A session that is
//! not put back costs its client one full request. The numbers of sessions and partitions never exceed the limits;
//! beyond them a client is served without a session.

use cairn_base::clock::Monotonic;
use cairn_metadata::TOPIC_NAME_LENGTH_MAX;
use cairn_proto::kafka::{
    ErrorCode,
    fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData},
};
use parking_lot::Mutex;
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};
use uuid::Uuid;

/// Maximum number of sessions.
const SESSIONS_MAX: usize = 1000;
/// Maximum number of partitions across all sessions.
const PARTITIONS_MAX: usize = 200_000;
/// A session that is unused for this long may be evicted for a new one.
const EVICTION_AGE: Duration = Duration::from_secs(120);
/// The session id that means "no session".
const NO_SESSION: i32 = 0;
/// The epoch of a sessionless request, which also closes the session that it names.
const FINAL_EPOCH: i32 = -1;
/// The epoch of a request that wants a new session.
const INITIAL_EPOCH: i32 = 0;

/// One partition of a client's fetch.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// Empty if topics are named by id. Shared by all partitions of a topic, because a request can combine very many
    /// partitions with one long name.
    pub(super) topic: Arc<str>,
    /// Zero where topics are named by name.
    pub(super) topic_id: Uuid,
    pub(super) params: FetchPartition,
    last_sent: Option<SentOffsets>,
}

/// The offsets last sent to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SentOffsets {
    high_watermark: i64,
    log_start_offset: i64,
}

type EntryKey<'a> = (&'a str, Uuid, i32);

impl Entry {
    fn key(&self) -> EntryKey<'_> {
        (&self.topic, self.topic_id, self.params.partition)
    }
}

/// The partitions and session of one request.
#[derive(Debug)]
pub(super) struct FetchContext {
    pub(super) entries: Vec<Entry>,
    kind: Kind,
    owner: Arc<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Sessionless,
    /// The client requests a new session.
    Full,
    /// The session id and this request's epoch.
    Incremental(i32, i32),
}

#[derive(Debug)]
struct Session {
    /// The expected epoch of the next request.
    epoch: i32,
    by_id: bool,
    /// The only principal that can use or close the session.
    owner: Arc<str>,
    entries: Vec<Entry>,
    last_used: Monotonic,
}

/// The sessions of all clients.
#[derive(Debug, Default)]
pub(super) struct FetchSessions {
    sessions: Mutex<HashMap<i32, Session>>,
}

impl FetchSessions {
    /// Returns the partitions to fetch, from the request alone or merged with its session.
    ///
    /// # Errors
    /// The session does not exist, or its epoch or topic naming does not match the request.
    pub(super) fn begin(
        &self,
        request: &FetchRequest,
        owner: &str,
        by_id: bool,
    ) -> Result<FetchContext, ErrorCode> {
        let id = request.session_id;
        let epoch = request.session_epoch;
        let mut sessions = self.sessions.lock();
        let own = sessions.get(&id).filter(|session| *session.owner == *owner);
        if epoch == FINAL_EPOCH || epoch == INITIAL_EPOCH {
            let closed = own.is_some().then(|| sessions.remove(&id));
            drop((sessions, closed));
            let kind = if epoch == INITIAL_EPOCH { Kind::Full } else { Kind::Sessionless };
            return Ok(FetchContext { entries: entries(request).collect(), kind, owner: owner.into() });
        }
        let session = own.ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.epoch != epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.by_id != by_id {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        let session = sessions.remove(&id).ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        drop(sessions);
        let mut cached = session.entries;
        apply_changes(&mut cached, request);
        Ok(FetchContext { entries: cached, kind: Kind::Incremental(id, epoch), owner: session.owner })
    }

    /// Stores the session for its next request. Returns the session id and the partitions to send, in read order.
    pub(super) fn finish(
        &self,
        context: FetchContext,
        results: Vec<PartitionData>,
        by_id: bool,
        now: Monotonic,
    ) -> (i32, Vec<(Entry, PartitionData)>) {
        let FetchContext { mut entries, kind, owner } = context;
        let is_incremental = matches!(kind, Kind::Incremental(..));
        let mut responses = Vec::new();
        let mut with_records = Vec::new();
        let mut without = Vec::new();
        for (mut entry, data) in entries.drain(..).zip(results) {
            let offsets =
                SentOffsets { high_watermark: data.high_watermark, log_start_offset: data.log_start_offset };
            let has_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
            let failed = !data.error_code.is_none() || data.diverging_epoch.end_offset >= 0;
            let is_redirected = data.preferred_read_replica >= 0;
            let has_changed = entry.last_sent.replace(offsets) != Some(offsets);
            // Errors and redirects are repeated in every response until the client acts on them.
            if !is_incremental || has_records || failed || is_redirected || has_changed {
                responses.push((entry.clone(), data));
            }
            if has_records { with_records.push(entry) } else { without.push(entry) }
        }
        // For fairness, partitions that returned records are read last next time.
        without.append(&mut with_records);
        let session = |epoch| Session { epoch, by_id, owner, entries: without, last_used: now };
        let id = match kind {
            Kind::Sessionless => NO_SESSION,
            Kind::Full => self.store(None, session(1)),
            Kind::Incremental(id, epoch) => self.store(Some(id), session(epoch.checked_add(1).unwrap_or(1))),
        };
        (id, responses)
    }

    /// Stores the session and returns its id, or 0 if it is empty or there is no room.
    fn store(&self, id: Option<i32>, session: Session) -> i32 {
        let mut sessions = self.sessions.lock();
        if sessions.len() >= SESSIONS_MAX {
            let oldest = sessions.iter().min_by_key(|(_, session)| session.last_used);
            let unused = oldest
                .filter(|(_, other)| session.last_used.since(other.last_used) >= EVICTION_AGE)
                .map(|(id, _)| *id);
            let Some(unused) = unused else { return NO_SESSION };
            sessions.remove(&unused);
        }
        let partitions: usize = sessions.values().map(|session| session.entries.len()).sum();
        let is_empty = session.entries.is_empty();
        // No topic has a longer name. Such entries get a response but are not stored.
        let too_long = session.entries.iter().any(|entry| entry.topic.len() > TOPIC_NAME_LENGTH_MAX);
        if is_empty || too_long || partitions.saturating_add(session.entries.len()) > PARTITIONS_MAX {
            return NO_SESSION;
        }
        let id = id.unwrap_or_else(|| unused_id(&sessions));
        sessions.insert(id, session);
        id
    }
}

fn entries(request: &FetchRequest) -> impl Iterator<Item = Entry> + '_ {
    request.topics.iter().flat_map(|FetchTopic { topic, topic_id, partitions }| {
        let topic: Arc<str> = topic.as_str().into();
        let topic_id: Uuid = *topic_id;
        let entry = move |params: &FetchPartition| {
            let topic = Arc::clone(&topic);
            let params = params.clone();
            Entry { topic, topic_id, params, last_sent: None }
        };
        partitions.iter().map(entry)
    })
}

/// Applies a request's added, updated and forgotten partitions to its session.
fn apply_changes(cached: &mut Vec<Entry>, request: &FetchRequest) {
    let forgotten = request.forgotten_topics_data.iter();
    let forgotten: HashSet<EntryKey<'_>> = forgotten
        .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic.as_str(), topic.topic_id, *index)))
        .collect();
    if !forgotten.is_empty() {
        cached.retain(|entry| !forgotten.contains(&entry.key()));
    }
    if request.topics.is_empty() {
        return;
    }
    let mut added = Vec::new();
    let positions: HashMap<(Arc<str>, Uuid, i32), usize> = (0..)
        .zip(cached.iter())
        .map(|(position, entry)| {
            ((Arc::clone(&entry.topic), entry.topic_id, entry.params.partition), position)
        })
        .collect();
    for entry in entries(request) {
        let key = (Arc::clone(&entry.topic), entry.topic_id, entry.params.partition);
        match positions.get(&key).and_then(|position| cached.get_mut(*position)) {
            Some(existing) => existing.params = entry.params,
            None => added.push(entry),
        }
    }
    cached.append(&mut added);
}

/// Picks a random id, so that a client cannot guess another client's.
fn unused_id(sessions: &HashMap<i32, Session>) -> i32 {
    loop {
        let [a, b, c, d, ..] = *Uuid::new_v4().as_bytes();
        let id = i32::from_be_bytes([a, b, c, d]) & i32::MAX;
        if id != NO_SESSION && !sessions.contains_key(&id) {
            return id;
        }
    }
}

#[cfg(test)]
mod tests;
