//! A consistent copy of the partition state that a read needs.

use super::{
    Partition, Role,
    tier::{RESETTING, RESTORING},
};
use crate::FetchError;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_storage::Log;

/// The partition state that a read needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadView {
    pub(crate) leader_epoch: LeaderEpoch,
    /// The log start that clients see.
    pub(crate) start: Offset,
    /// The first offset on this broker's disk.
    pub(crate) local_start: Offset,
    pub(crate) high_watermark: Offset,
    /// The high watermark that clients may see. `None` on a new leader until it reaches the leader epoch's start offset
    /// (I14).
    pub(crate) visible_high_watermark: Option<Offset>,
    /// Whether this broker is the leader. On a follower, an offset beyond the log end may only mean that it lags.
    pub(crate) is_leader: bool,
}

impl Partition {
    /// Returns the log in any role, without a guarantee that it is current.
    pub(crate) fn local_log(&self) -> Result<&Log, FetchError> {
        let state = self.state.lock();
        match &state.role {
            Role::Resetting(_) => Err(FetchError::Remote(RESETTING.into())),
            Role::Offline(reason) => Err(FetchError::Offline(reason.clone())),
            Role::Deleted => Err(FetchError::UnknownPartition),
            _ if state.tier.is_restoring() => Err(FetchError::Remote(RESTORING.into())),
            Role::Leader(_) | Role::Follower(_) | Role::Idle => {
                self.log.as_ref().ok_or(FetchError::NotLeader)
            }
        }
    }

    /// Returns the log and the state for a read, if the client's leader epoch is current. With `from_follower`, an
    /// in-sync follower may serve the read.
    pub(crate) fn read_view(
        &self,
        sent: Option<LeaderEpoch>,
        from_follower: bool,
    ) -> Result<(&Log, ReadView), FetchError> {
        let state = self.state.lock();
        let (current, high_watermark, visible_high_watermark) = match &state.role {
            Role::Leader(leading) => (
                leading.state.epoch(),
                leading.state.high_watermark(),
                leading.state.visible_high_watermark(),
            ),
            Role::Follower(followed) if from_follower && followed.is_in_sync(&self.shared) => {
                let high_watermark = followed.state.high_watermark;
                (followed.state.leader_epoch, high_watermark, Some(high_watermark))
            }
            Role::Follower(_) | Role::Idle => return Err(FetchError::NotLeader),
            Role::Resetting(_) => return Err(FetchError::Remote(RESETTING.into())),
            Role::Offline(reason) => return Err(FetchError::Offline(reason.clone())),
            Role::Deleted => return Err(FetchError::UnknownPartition),
        };
        let log = match sent {
            Some(sent) if sent < current => return Err(FetchError::FencedLeaderEpoch { sent, current }),
            Some(sent) if sent > current => return Err(FetchError::UnknownLeaderEpoch { sent, current }),
            _ if state.tier.is_restoring() => return Err(FetchError::Remote(RESTORING.into())),
            _ => self.log.as_ref().ok_or(FetchError::NotLeader)?,
        };
        let (start, local_start) = state.tier.starts(log);
        let is_leader = matches!(state.role, Role::Leader(_));
        Ok((
            log,
            ReadView {
                leader_epoch: current,
                start,
                local_start,
                high_watermark,
                visible_high_watermark,
                is_leader,
            },
        ))
    }
}
