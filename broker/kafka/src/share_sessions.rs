//! The share sessions of one connection (KIP-932). A session owns its member's locks on this broker, so closing the
//! session or the connection releases them. Each request carries the session's next epoch.

use super::error_code::ApiError;
use cairn_proto::kafka::ErrorCode;
use cairn_service::queues::QueueSession;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use uuid::Uuid;

/// The epochs that open and close a session.
pub(super) const OPEN: i32 = 0;
pub(super) const CLOSE: i32 = -1;
/// Maximum sessions on a connection. A client needs one.
const SESSIONS_MAX: usize = 16;

/// A topic id and a partition index, as a request names them.
pub(super) type PartitionKey = (Uuid, i32);

/// Identifies a session.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) group: String,
    pub(super) id: String,
}

#[derive(Debug)]
pub(super) struct ShareSession {
    member: Member,
    /// The epoch of the latest request.
    epoch: i32,
    pub(super) queue: QueueSession,
    /// Partitions that the client has added and `queue` does not have yet. Clients send a partition only once, so
    /// every fetch tries these again.
    pub(super) pending: BTreeSet<PartitionKey>,
}

/// A request takes its session out and puts it back, so no lock is held while it waits.
#[derive(Debug, Default)]
pub(super) struct ShareSessions(Mutex<Vec<ShareSession>>);

impl ShareSessions {
    /// Starts a session, which replaces the member's earlier one.
    pub(super) fn open(&self, member: Member, queue: QueueSession) -> Result<ShareSession, ApiError> {
        let mut sessions = self.0.lock();
        sessions.retain(|session| session.member != member);
        if sessions.len() >= SESSIONS_MAX {
            let message = format!(
                "the connection has {SESSIONS_MAX} share sessions: close one, or use another connection"
            );
            return Err((ErrorCode::SHARE_SESSION_LIMIT_REACHED, message));
        }
        Ok(ShareSession { member, epoch: OPEN, queue, pending: BTreeSet::new() })
    }

    /// Takes the member's session for a request with this epoch.
    pub(super) fn take(&self, member: &Member, epoch: i32) -> Result<ShareSession, ApiError> {
        let mut sessions = self.0.lock();
        let found = sessions.iter().enumerate().find(|(_, session)| session.member == *member);
        let Some((index, session)) = found else {
            let message = "the member has no share session on this connection: open one with epoch 0";
            return Err((ErrorCode::SHARE_SESSION_NOT_FOUND, message.into()));
        };
        let expected = session.epoch.checked_add(1).unwrap_or(1);
        if epoch != expected && epoch != CLOSE {
            let message = format!("the share session's next epoch is {expected}, not {epoch}");
            return Err((ErrorCode::INVALID_SHARE_SESSION_EPOCH, message));
        }
        Ok(ShareSession { epoch, ..sessions.swap_remove(index) })
    }

    /// Keeps a session for the member's next request, unless this request has closed it.
    pub(super) fn put_back(&self, session: ShareSession) {
        if session.epoch != CLOSE {
            self.0.lock().push(session);
        }
    }
}
