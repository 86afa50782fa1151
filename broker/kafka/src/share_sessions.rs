//! The broker's share sessions (KIP-932). A session owns its member's locks on this broker, and releases them when it ends.
//! Any connection of the same principal can use it, but it ends with the connection that opened it. Each request carries
//! the session's next epoch.

use super::error_code::ApiError;
use cairn_proto::kafka::ErrorCode;
use cairn_service::queues::QueueSession;
use parking_lot::Mutex;
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The epochs that open and close a session.
pub(super) const OPEN: i32 = 0;
const CLOSE: i32 = -1;
/// Maximum sessions that a connection has opened. A client needs one.
const SESSIONS_MAX: usize = 16;

/// A topic id and a partition index, as a request names them.
pub(super) type PartitionKey = (Uuid, i32);

/// Identifies a session. Member ids are not secret, so the principal is a part of the key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Member {
    pub(super) principal: String,
    pub(super) group: String,
    pub(super) id: String,
}

/// The locks are released once the session has ended and its last request has dropped it.
#[derive(Debug)]
pub(super) struct ShareSession {
    /// Acknowledges the records of `fetcher`, also while that waits.
    pub(super) acknowledger: QueueSession,
    /// Fetches on different connections take turns.
    pub(super) fetcher: tokio::sync::Mutex<Fetcher>,
    /// Cancelled when the session ends.
    pub(super) ended: CancellationToken,
}

/// The part of a session that only fetches use.
#[derive(Debug)]
pub(super) struct Fetcher {
    pub(super) queue: QueueSession,
    /// Partitions that the client has added and `queue` does not have yet. Clients send a partition only once, so
    /// every fetch tries these again.
    pub(super) pending: BTreeSet<PartitionKey>,
}

#[derive(Debug)]
struct Entry {
    session: Arc<ShareSession>,
    /// The connection that opened the session.
    connection: u64,
    /// The epoch of the latest request.
    epoch: i32,
}

#[derive(Debug, Default)]
struct Table {
    entries: HashMap<Member, Entry>,
    /// The keys of `entries`, by their connections.
    opened: HashMap<u64, Vec<Member>>,
}

impl Table {
    /// Ends a session. The caller drops the result after it has unlocked the table, because that may lock queues.
    fn remove(&mut self, member: &Member) -> Option<Arc<ShareSession>> {
        let entry = self.entries.remove(member)?;
        if let Some(members) = self.opened.get_mut(&entry.connection) {
            members.retain(|other| other != member);
        }
        entry.session.ended.cancel();
        Some(entry.session)
    }
}

/// The sessions that have not ended.
#[derive(Debug, Default)]
pub(super) struct ShareSessions(Mutex<Table>);

impl ShareSessions {
    /// Starts a session, which replaces the member's earlier one.
    pub(super) fn open(
        &self,
        member: &Member,
        connection: u64,
        queue: QueueSession,
    ) -> Result<Arc<ShareSession>, ApiError> {
        let mut table = self.0.lock();
        let members = table.opened.get(&connection).into_iter().flatten();
        if members.filter(|other| *other != member).count() >= SESSIONS_MAX {
            let message = format!(
                "the connection has {SESSIONS_MAX} share sessions: close one, or use another connection"
            );
            return Err((ErrorCode::SHARE_SESSION_LIMIT_REACHED, message));
        }
        let session = Arc::new(ShareSession {
            acknowledger: queue.acknowledger(),
            fetcher: tokio::sync::Mutex::new(Fetcher { queue, pending: BTreeSet::new() }),
            ended: CancellationToken::new(),
        });
        let replaced = table.remove(member);
        table
            .entries
            .insert(member.clone(), Entry { session: Arc::clone(&session), connection, epoch: OPEN });
        table.opened.entry(connection).or_default().push(member.clone());
        drop(table);
        drop(replaced);
        Ok(session)
    }

    /// Returns the member's session for a request with this epoch. [`CLOSE`] ends it.
    pub(super) fn advance(&self, member: &Member, epoch: i32) -> Result<Arc<ShareSession>, ApiError> {
        let not_found = || -> ApiError {
            let message = "the member has no share session on this broker: open one with epoch 0";
            (ErrorCode::SHARE_SESSION_NOT_FOUND, message.into())
        };
        let mut table = self.0.lock();
        if epoch == CLOSE {
            return table.remove(member).ok_or_else(not_found);
        }
        let entry = table.entries.get_mut(member).ok_or_else(not_found)?;
        let expected = entry.epoch.checked_add(1).unwrap_or(1);
        if epoch != expected {
            let message = format!("the share session's next epoch is {expected}, not {epoch}");
            return Err((ErrorCode::INVALID_SHARE_SESSION_EPOCH, message));
        }
        entry.epoch = epoch;
        Ok(Arc::clone(&entry.session))
    }

    /// Ends this session, unless the member has replaced it.
    pub(super) fn end(&self, member: &Member, session: &Arc<ShareSession>) {
        let mut table = self.0.lock();
        if table.entries.get(member).is_some_and(|entry| Arc::ptr_eq(&entry.session, session)) {
            table.remove(member);
        }
    }

    /// Ends the sessions that a connection has opened.
    pub(super) fn end_connection(&self, connection: u64) {
        let mut table = self.0.lock();
        let members = table.opened.remove(&connection).unwrap_or_default();
        let ended: Vec<_> = members.iter().filter_map(|member| table.remove(member)).collect();
        drop(table);
        drop(ended);
    }
}
