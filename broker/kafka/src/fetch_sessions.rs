//! The table of fetch sessions (KIP-227). A client lists its partitions once and then sends only changes, and responses contain
//! only the partitions with updates.
//!
//! Invariants: one request at a time uses a session, because it removes the session and puts it back. A session ends with the
//! connection that has used it last, which costs its client one full request. A client beyond the memory budget is served
//! without a session. Sessions are dropped outside the table's lock, because dropping one locks its partitions.

mod partitions;
#[cfg(test)]
mod tests;

pub(super) use partitions::{Entry, SessionPartitions, entries};

use cairn_base::{
    budget::{Budget, Charge, Client},
    clock::Monotonic,
};
use cairn_metadata::TOPIC_NAME_LENGTH_MAX;
use cairn_proto::kafka::{ErrorCode, fetch::FetchRequest};
use cairn_service::IdleReads;
use parking_lot::Mutex;
use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};
use uuid::Uuid;

/// A connection's further sessions replace its least recently used one. A client needs one, but some open one per request.
const CONNECTION_SESSIONS_MAX: usize = 8;
/// A session that is unused for this long is evicted when the budget is full. Its client's host may have failed silently.
const EVICTION_AGE: Duration = Duration::from_secs(120);
/// The session id that means "no session".
pub(super) const NO_SESSION: i32 = 0;
/// The epoch of a sessionless request, which also closes the session that it names.
const FINAL_EPOCH: i32 = -1;
/// The epoch of a request that wants a new session.
const INITIAL_EPOCH: i32 = 0;
/// The estimated memory of a session, and of each of its topics and partitions.
const SESSION_BYTES: usize = 2048;
const TOPIC_BYTES: usize = 384;
const PARTITION_BYTES: usize = 448;

/// The sender of a request.
#[derive(Clone, Copy)]
pub(super) struct Caller<'a> {
    pub(super) principal: &'a str,
    pub(super) connection: u64,
    /// Whether the request names topics by id.
    pub(super) by_id: bool,
}

/// One client's session.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) partitions: SessionPartitions,
    /// The reads of the partitions that are not due. `None` before the first incremental request.
    pub(super) idle: Option<IdleReads>,
    id: i32,
    /// The epoch of the current request, or in the table that of the next.
    epoch: i32,
    by_id: bool,
    /// The only principal that can use or close the session.
    owner: Box<str>,
    connection: u64,
    last_used: Monotonic,
    /// `None` if the session must end after the current request.
    charge: Option<Charge>,
}

impl Session {
    pub(super) fn is_incremental(&self) -> bool {
        self.epoch != INITIAL_EPOCH
    }
}

#[derive(Debug, Default)]
struct Table {
    sessions: HashMap<i32, Box<Session>>,
    /// The connection, last use and id of each session.
    by_connection: BTreeSet<(u64, Monotonic, i32)>,
}

impl Table {
    fn remove(&mut self, id: i32) -> Option<Box<Session>> {
        let session = self.sessions.remove(&id)?;
        self.by_connection.remove(&(session.connection, session.last_used, id));
        Some(session)
    }

    /// The ids of a connection's sessions, the most recently used first.
    fn of_connection(&self, connection: u64) -> impl Iterator<Item = i32> {
        let first = |connection| (connection, Monotonic::default(), NO_SESSION);
        self.by_connection.range(first(connection)..first(connection + 1)).rev().map(|(_, _, id)| *id)
    }
}

/// The sessions of all clients.
#[derive(Debug)]
pub(super) struct FetchSessions {
    table: Mutex<Table>,
    budget: Budget,
}

impl FetchSessions {
    pub(super) fn new(budget: Budget) -> Self {
        Self { table: Mutex::default(), budget }
    }

    /// Takes or creates the request's session, and applies the request's changes. Returns `None` for a sessionless fetch.
    ///
    /// # Errors
    /// The session does not exist, or its epoch or topic naming does not match the request.
    pub(super) fn begin(
        &self,
        request: &FetchRequest,
        caller: Caller<'_>,
        client: impl FnOnce() -> Client,
        now: Monotonic,
    ) -> Result<Option<Box<Session>>, ErrorCode> {
        let Some(mut session) = self.take(request, caller)? else { return Ok(None) };
        session.connection = caller.connection;
        for token in session.partitions.apply(request) {
            if let Some(idle) = &mut session.idle {
                idle.remove(token);
            }
        }
        let (topics, partitions) = session.partitions.counts();
        let bytes = SESSION_BYTES + topics * TOPIC_BYTES + partitions * PARTITION_BYTES;
        // No topic has a longer name. Such entries get a response but are not stored.
        let is_too_long = request.topics.iter().any(|topic| topic.topic.len() > TOPIC_NAME_LENGTH_MAX);
        session
            .charge
            .take_if(|charge| partitions == 0 || is_too_long || !self.reserve(charge, bytes, client, now));
        Ok(Some(session))
    }

    fn take(&self, request: &FetchRequest, caller: Caller<'_>) -> Result<Option<Box<Session>>, ErrorCode> {
        let id = request.session_id;
        let epoch = request.session_epoch;
        let mut table = self.table.lock();
        let own = table.sessions.get(&id).filter(|session| *session.owner == *caller.principal);
        if epoch == FINAL_EPOCH || epoch == INITIAL_EPOCH {
            let closed = own.is_some().then(|| table.remove(id));
            drop((table, closed));
            return Ok((epoch == INITIAL_EPOCH).then(|| {
                Box::new(Session {
                    partitions: SessionPartitions::default(),
                    idle: None,
                    id: NO_SESSION,
                    epoch,
                    by_id: caller.by_id,
                    owner: caller.principal.into(),
                    connection: caller.connection,
                    last_used: Monotonic::default(),
                    charge: Some(self.budget.charge(0)),
                })
            }));
        }
        let session = own.ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.epoch != epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.by_id != caller.by_id {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        Ok(table.remove(id))
    }

    /// Resizes a session's charge, evicting unused sessions if necessary. Returns whether there was room.
    fn reserve(
        &self,
        charge: &mut Charge,
        bytes: usize,
        client: impl FnOnce() -> Client,
        now: Monotonic,
    ) -> bool {
        if bytes <= charge.bytes() {
            charge.resize(bytes);
            return true;
        }
        let client = client();
        let unused = |table: &Table| {
            let unused = table.by_connection.iter().filter(|(_, used, _)| now.since(*used) >= EVICTION_AGE);
            unused.map(|(_, _, id)| *id).collect()
        };
        charge.try_resize(&client, bytes).is_ok()
            || (self.end(unused) > 0 && charge.try_resize(&client, bytes).is_ok())
    }

    /// Stores the session for its next request. Returns its id, or 0 if it has ended.
    pub(super) fn finish(&self, mut session: Box<Session>, now: Monotonic) -> i32 {
        if session.charge.is_none() {
            return NO_SESSION;
        }
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        session.last_used = now;
        let mut table = self.table.lock();
        if session.id == NO_SESSION {
            session.id = unused_id(&table);
        }
        let id = session.id;
        // A new session may have drawn this id while this one was in use.
        if table.sessions.contains_key(&id) {
            return NO_SESSION;
        }
        let oldest = table.of_connection(session.connection).nth(CONNECTION_SESSIONS_MAX - 1);
        let replaced = oldest.and_then(|oldest| table.remove(oldest));
        table.by_connection.insert((session.connection, now, id));
        table.sessions.insert(id, session);
        drop((table, replaced));
        id
    }

    /// Ends the sessions that this connection has used last.
    pub(super) fn end_connection(&self, connection: u64) {
        self.end(|table| table.of_connection(connection).collect());
    }

    /// Ends the selected sessions, and returns their number.
    fn end(&self, select: impl FnOnce(&Table) -> Vec<i32>) -> usize {
        let mut table = self.table.lock();
        let ended: Vec<_> = select(&table).into_iter().filter_map(|id| table.remove(id)).collect();
        drop(table);
        ended.len()
    }
}

/// Picks a random id, so that a client cannot guess another client's.
fn unused_id(table: &Table) -> i32 {
    loop {
        let [a, b, c, d, ..] = *Uuid::new_v4().as_bytes();
        let id = i32::from_be_bytes([a, b, c, d]) & i32::MAX;
        if id != NO_SESSION && !table.sessions.contains_key(&id) {
            return id;
        }
    }
}
