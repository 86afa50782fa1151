//! Following a partition's leader: a position is told, records come, the log is cut where the epochs part. Only the link's
//! threads wait for the disk here, with appends held back as for a leader.

use super::{Effects, Partition, Role, State, View, leave_role};
use crate::{
    ids::{LeaderEpoch, Offset},
    metadata::{Durability, PartitionRecord},
    replication::{
        floor::may_have_missed_tombstones,
        follower::{Cut, FollowerState},
        following::FollowingQueue,
        link::{Position, Push, PushedRecords, Refusal, Stretch},
    },
    storage::{AppendError, Cleaning, Log, TruncateError, Urgency},
};
use cairn_proto::record::Batch;
use std::sync::Arc;

/// A followed partition.
pub(super) struct Followed {
    pub(super) state: FollowerState,
    /// The link to its leader, if there is one.
    queue: Option<Arc<FollowingQueue>>,
    /// Its position is to be told.
    is_queued: bool,
    /// What is known to be durable of its log start. Told with the first records: until then it may be less than it is.
    log_start: Offset,
    /// Nothing is taken before it begins anew.
    pauses: bool,
}

impl Followed {
    pub(super) fn view(&self) -> View {
        let FollowerState { leader_epoch, high_watermark, .. } = self.state;
        View { leader_epoch, high_watermark, told: Some(high_watermark), leads: false }
    }
}

/// Why records were not taken.
enum Trouble {
    /// They do not fit, or were damaged on the way: the leader is asked again.
    Again(String),
    /// The disk is full, as the log has been told once for all partitions: the leader is asked again.
    Full,
    /// The disk failed, or the partition is gone: nothing more is taken.
    Over,
}

impl Partition {
    /// Follows in the terms of the record, or learns of new ones.
    pub(in crate::replication) fn follow(self: &Arc<Self>, record: &PartitionRecord) {
        let Some(log) = &self.log else { return };
        let _appending = self.appending.lock();
        let mut effects = Effects::default();
        let mut state = self.state.lock();
        log.count_written(record.durability == Durability::Async);
        match &mut state.role {
            Role::Offline(_) | Role::Gone => return,
            Role::Follower(followed) if followed.state.leader_epoch >= record.leader_epoch => {
                followed.state.renew(record);
                self.report_moved(followed, &mut effects);
                drop(state);
                return effects.run();
            }
            _ => {}
        }
        leave_role(&mut state, Role::Idle, &mut effects, "another broker leads the partition now");
        // After an unclean election, offsets below the old floor may get new records.
        log.set_cleaning(Cleaning::default());
        let known = state.last_high_watermark.max(log.start());
        if let Some(follower) = FollowerState::of(record, known.min(log.end())) {
            let queue = self.links.following(follower.leader);
            let log_start = Offset::ZERO;
            let [is_queued, pauses] = [false; 2];
            state.role = Role::Follower(Followed { state: follower, queue, is_queued, log_start, pauses });
        }
        drop(state);
        #[cfg(feature = "planted-bugs")]
        if self.links.plant == Some(crate::replication::ReplicationPlant::TruncateToHighWatermark) {
            let cut = log.truncate(known.min(log.end()));
            tracing::debug!(?cut, "cut to the high watermark, as planted");
        }
        self.begin_anew(log, &mut effects);
        effects.run();
    }

    /// Whether it follows already in this leader epoch.
    pub(in crate::replication) fn follows_in(&self, epoch: LeaderEpoch) -> bool {
        matches!(&self.state.lock().role, Role::Follower(followed) if followed.state.leader_epoch >= epoch)
    }

    /// A link to its leader begins: it begins anew there.
    pub(in crate::replication) fn begin_stretch(
        self: &Arc<Self>,
        queue: &Arc<FollowingQueue>,
        effects: &mut Effects,
    ) {
        let Some(log) = &self.log else { return };
        let is_concerned =
            |state: &State| matches!(&state.role, Role::Follower(one) if one.state.leader == queue.leader);
        if !is_concerned(&self.state.lock()) {
            return;
        }
        let _appending = self.appending.lock();
        if let Role::Follower(followed) = &mut self.state.lock().role {
            // It may stand in the queue of a link that has ended.
            (followed.queue, followed.is_queued) = (self.links.following(followed.state.leader), false);
        }
        self.begin_anew(log, effects);
    }

    /// Begins anew after a refusal.
    pub(in crate::replication) fn retry(self: &Arc<Self>, effects: &mut Effects) {
        let Some(log) = &self.log else { return };
        let _appending = self.appending.lock();
        self.begin_anew(log, effects);
    }

    /// Another position, with another number: what the leader answered to the last one is dropped from here on. Appends are
    /// held back.
    fn begin_anew(self: &Arc<Self>, log: &Log, effects: &mut Effects) {
        // Not under the state's lock: the log may wait for its disk.
        let (next_offset, last_epoch) = (log.end(), log.trim_epochs());
        let mut state = self.state.lock();
        if let Role::Follower(followed) = &mut state.role {
            (followed.state.number, followed.pauses) = (self.links.next_number(), false);
            (followed.state.next_offset, followed.state.last_epoch) = (next_offset, last_epoch);
            self.report_moved(followed, effects);
        }
    }

    /// Its position is told with the next report.
    pub(super) fn report_moved(self: &Arc<Self>, followed: &mut Followed, effects: &mut Effects) {
        let Some(queue) = &followed.queue else { return };
        if !std::mem::replace(&mut followed.is_queued, true) && queue.push_moved(self) {
            effects.followings.push(Arc::clone(queue));
        }
    }

    /// For the report to its leader.
    pub(in crate::replication) fn position(&self, queue: &Arc<FollowingQueue>) -> Option<Position> {
        let log = self.log.as_ref()?;
        let mut state = self.state.lock();
        let Role::Follower(followed) = &mut state.role else { return None };
        if !followed.queue.as_ref().is_some_and(|known| Arc::ptr_eq(known, queue)) {
            return None;
        }
        followed.is_queued = false;
        let FollowerState { leader_epoch, number, next_offset, last_epoch, durability, .. } = followed.state;
        let counted = counted(log, durability);
        // Nobody may count on what cannot be read.
        let counted = log.first_damaged().map_or(counted, |first| counted.min(first));
        #[cfg(feature = "planted-bugs")]
        let counted = match self.links.plant {
            Some(crate::replication::ReplicationPlant::AckBeforeDurable) => next_offset,
            _ => counted,
        };
        Some(Position {
            stretch: Stretch { partition: self.id, leader_epoch, number },
            next_offset,
            last_epoch,
            counted: counted.min(next_offset),
            log_start: followed.log_start,
            pauses: followed.pauses,
            compacted_to: log.checkpointed_compacted_to(),
        })
    }

    /// Takes what the leader pushed, if it answers the present position. `true`: the log start moved, and is to be told once
    /// that is durable.
    pub(in crate::replication) fn take_push(self: &Arc<Self>, push: Push, effects: &mut Effects) -> bool {
        let Some(log) = &self.log else { return false };
        let _appending = self.appending.lock();
        let follower = match &self.state.lock().role {
            Role::Follower(followed) if followed.state.expects(push.stretch()) => followed.state.clone(),
            _ => return false,
        };
        match push {
            Push::Records(pushed) => {
                let (start, end) = (log.start(), log.end());
                if !may_have_missed_tombstones(&pushed, start..end, log.cleaning().dropped_below) {
                    log.set_cleaning(pushed.cleaning);
                    return self.take_records(log, &follower, pushed, effects);
                }
                tracing::info!(
                    "{}: log ends at offset {end} and the leader may have dropped tombstones below {}, replicating it again from offset {start}",
                    self.id,
                    pushed.cleaning.dropped_below
                );
                self.after_cut(log, start, log.truncate(start), effects);
            }
            Push::Diverging { epoch, end, .. } => {
                let cut = follower.cut((epoch, end), log.start(), |epoch| log.end_offset_for(epoch));
                if let Some(end) = self.end_of(log, &follower, cut, effects) {
                    self.after_cut(log, end, log.truncate(end), effects);
                }
            }
            Push::Refused { reason, .. } => self.on_refusal(log, &follower, reason, effects),
        }
        false
    }

    fn take_records(
        self: &Arc<Self>,
        log: &Log,
        follower: &FollowerState,
        pushed: PushedRecords,
        effects: &mut Effects,
    ) -> bool {
        let mut last_epoch = follower.last_epoch;
        let taken = if pushed.from == follower.next_offset {
            append_all(log, &pushed, &mut last_epoch)
        } else {
            Err(Trouble::Again(format!("records from {} came at {}", pushed.from, follower.next_offset)))
        };
        let mut state = self.state.lock();
        let Role::Follower(followed) = &mut state.role else { return false };
        let counted = counted(log, followed.state.durability);
        let was_told_short = followed.state.on_appended(log.end(), counted);
        followed.state.last_epoch = last_epoch;
        match taken {
            Ok(()) if was_told_short => self.report_moved(followed, effects),
            Ok(()) => {}
            Err(Trouble::Over) => return false,
            // What it has is its leader's all the same. So it deletes what that has deleted: nothing else makes room here.
            Err(Trouble::Full) => self.pause(followed, effects),
            Err(Trouble::Again(reason)) => {
                tracing::warn!(
                    "{}: records of broker {} are asked for again: {reason}",
                    self.id,
                    follower.leader
                );
                self.pause(followed, effects);
                return false;
            }
        }
        if followed.state.on_high_watermark(pushed.high_watermark, log.start(), log.end()) {
            self.note_advanced();
        }
        let start = followed.state.start_to_take(&pushed, log.start());
        // It led before, perhaps, and had deleted more than was durable.
        let is_untold = followed.log_start < log.start();
        let high_watermark = followed.state.high_watermark;
        state.fetches.take_readable(high_watermark, &mut effects.wakes);
        drop(state);
        let (Some(start), Some(cause)) = (start, pushed.start_cause) else { return is_untold };
        match log.advance_start(start, cause) {
            #[cfg(feature = "planted-bugs")]
            Ok(()) if self.links.plant == Some(crate::replication::ReplicationPlant::LogStartCopied) => {
                self.on_start_durable(effects);
                false
            }
            Ok(()) => true,
            Err(error) => {
                tracing::warn!("{}: the log start stays for now: {error}", self.id);
                is_untold
            }
        }
    }

    /// Tries again later, and says so: its leader would go on sending all that it has.
    fn pause(self: &Arc<Self>, followed: &mut Followed, effects: &mut Effects) {
        self.retry_later(followed);
        self.report_moved(followed, effects);
    }

    fn retry_later(self: &Arc<Self>, followed: &mut Followed) {
        // Nothing of the old stretch is taken any more.
        (followed.state.number, followed.pauses) = (self.links.next_number(), true);
        if let Some(queue) = &followed.queue {
            queue.retry_later(self, self.links.clock.now());
        }
    }

    /// Where the log is to be cut, because the leader's goes on differently there. High watermark and log start stay as they are
    /// (I16), but where the log begins anew. `None`: nothing is cut. Committed records would be gone (I15), and the partition
    /// stops; or all of it goes, and another log takes its place.
    fn end_of(
        self: &Arc<Self>,
        log: &Log,
        follower: &FollowerState,
        cut: Cut,
        effects: &mut Effects,
    ) -> Option<Offset> {
        match cut {
            Cut::To(end) => {
                let end = end.max(log.start());
                tracing::info!(
                    "{}: cut from {} to {end}, where its leader's log goes on",
                    self.id,
                    log.end()
                );
                Some(end)
            }
            Cut::Everything => {
                tracing::warn!(
                    "{}: nothing of its log stays behind the recorded loss: it is made anew",
                    self.id
                );
                self.links.note_parted(self.log_id);
                if let Role::Follower(followed) = &mut self.state.lock().role {
                    self.retry_later(followed);
                }
                None
            }
            Cut::Forbidden(end) => {
                let reason = format!(
                    "its log would have to end at {end}, below the high watermark {}, to follow broker {}: committed records would be lost. It is left as it is; compare the replicas, then elect the best one",
                    follower.high_watermark, follower.leader
                );
                tracing::error!("I15: {}: {reason}", self.id);
                leave_role(&mut self.state.lock(), Role::Offline(reason), effects, "the partition stopped");
                None
            }
        }
    }

    fn after_cut(
        self: &Arc<Self>,
        log: &Log,
        end: Offset,
        cut: Result<(), TruncateError>,
        effects: &mut Effects,
    ) {
        let mut state = self.state.lock();
        let Role::Follower(followed) = &mut state.role else { return };
        // Also where the disk failed meanwhile: the log begins there all the same (I13).
        followed.state.high_watermark = followed.state.high_watermark.max(log.start());
        if let Err(error) = cut {
            tracing::warn!("{}: cannot be cut now: {error}", self.id);
            return self.retry_later(followed);
        }
        followed.state.on_cut(end);
        drop(state);
        self.begin_anew(log, effects);
    }

    fn on_refusal(
        self: &Arc<Self>,
        log: &Log,
        follower: &FollowerState,
        reason: Refusal,
        effects: &mut Effects,
    ) {
        match reason {
            // The next image says more.
            Refusal::FencedLeaderEpoch { .. } => {}
            // A leader that has not seen the newest replicas says so too, and no other image may follow: they came without a new
            // epoch.
            Refusal::NotReplica | Refusal::Unreadable => {
                if let Role::Follower(followed) = &mut self.state.lock().role {
                    self.retry_later(followed);
                }
            }
            Refusal::OutOfRange { log_start, start_cause: Some(cause), producers } => {
                let start = self.end_of(log, follower, follower.allowed(log_start, log.start()), effects);
                let Some(start) = start else { return };
                let begun = log.begin_anew(start, cause, producers);
                if let (Ok(()), Role::Follower(followed)) = (&begun, &mut self.state.lock().role) {
                    followed.log_start = start;
                }
                self.after_cut(log, start, begun, effects);
            }
            // It begins at 0 by now.
            Refusal::OutOfRange { .. } => self.begin_anew(log, effects),
        }
    }

    /// The log start that was taken over is durable.
    pub(in crate::replication) fn on_start_durable(self: &Arc<Self>, effects: &mut Effects) {
        let Some(log) = &self.log else { return };
        if let Role::Follower(followed) = &mut self.state.lock().role {
            followed.log_start = log.start();
            self.report_moved(followed, effects);
        }
    }

    /// A follower that stands in the ISR of an unfenced broker may answer readers.
    pub(super) fn is_in_sync(&self, followed: &Followed) -> bool {
        followed.state.isr.contains(self.links.broker) && self.links.live(self.links.broker).is_some()
    }
}

/// The exclusive end of what counts towards the high watermark.
fn counted(log: &Log, durability: Durability) -> Offset {
    match durability {
        Durability::Fsync => log.durable(),
        Durability::Async => log.written(),
    }
}

/// `last_epoch` becomes that of the last batch that was taken, also where others were not.
fn append_all(
    log: &Log,
    pushed: &PushedRecords,
    last_epoch: &mut Option<LeaderEpoch>,
) -> Result<(), Trouble> {
    let (mut rest, mut batches) = (pushed.batches.clone(), Vec::new());
    let checked = std::iter::from_fn(|| Batch::split_first(&mut rest).transpose())
        .try_for_each(|batch| batch.and_then(|batch| batch.check_crc().map(|()| batches.push(batch))));
    let urgency = if pushed.is_backlog() { Urgency::Backlog } else { Urgency::Awaited };
    let end_before = log.end();
    let appended = log.append_all_as_follower(&batches, urgency);
    if log.end() > end_before {
        *last_epoch = log.latest_epoch();
    }
    match appended {
        Ok(()) => checked.map_err(|error| Trouble::Again(error.to_string())),
        Err(AppendError::Failed(_) | AppendError::Closed(_)) => Err(Trouble::Over),
        Err(AppendError::NoSpace(_)) => Err(Trouble::Full),
        Err(error) => Err(Trouble::Again(error.to_string())),
    }
}
