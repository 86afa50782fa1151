//! What the background thread and people ask of a partition: retention, and how it is.

use super::{Effects, Partition, Role};
use crate::{
    ids::{LeaderEpoch, Offset},
    metadata::BrokerSet,
    replication::PartitionStatus,
    storage::Log,
};
use std::sync::{Arc, atomic::Ordering};

impl Partition {
    /// Whether the log has records that retention was not told of yet; once `true`.
    pub(in crate::replication) fn has_news_for_retention(&self) -> bool {
        let records = self.log.as_ref().is_some_and(|log| log.end() > log.start());
        records && !self.noted.load(Ordering::Relaxed) && !self.noted.swap(true, Ordering::Relaxed)
    }

    /// Deletes old segments below the high watermark. While the wall clock is not to be trusted, the log does not go by age.
    pub(in crate::replication) fn apply_retention(self: &Arc<Self>) {
        let Ok((log, leader)) = self.reading(None, false) else { return };
        match log.apply_retention(leader.high_watermark) {
            Ok(None) => {}
            Ok(Some(_)) => self.tell_followers(),
            Err(error) => tracing::warn!("retention of {} waits: {error}", self.id),
        }
    }

    /// Of the new start, also if nothing is appended that would take it along.
    fn tell_followers(self: &Arc<Self>) {
        if let Role::Leader(leading) = &mut self.state.lock().role {
            self.watch(leading);
        }
    }

    /// Damage was found or is gone, and with it changes what a follower counts for. It says so: damage that is healed before the
    /// metadata hears of it leads to no new record, which would have it speak.
    pub(in crate::replication) fn on_damage_changed(self: &Arc<Self>) {
        let mut effects = Effects::default();
        if let Role::Follower(followed) = &mut self.state.lock().role {
            self.report_moved(followed, &mut effects);
        }
        effects.run();
    }

    /// For people.
    pub(in crate::replication) fn status(&self) -> PartitionStatus {
        let state = self.state.lock();
        let (leading, leader_epoch, high_watermark) = match &state.role {
            Role::Leader(leading) => (true, leading.state.epoch(), leading.state.high_watermark()),
            Role::Follower(followed) => (false, followed.state.leader_epoch, followed.state.high_watermark),
            _ => (false, LeaderEpoch(-1), Offset::ZERO),
        };
        let awaited = match &state.role {
            Role::Leader(leading) => leading.state.maximal_isr(),
            _ => BrokerSet::default(),
        };
        let mut problems = match &state.role {
            Role::Offline(reason) => vec![reason.clone()],
            _ => Vec::new(),
        };
        drop(state);
        let log = self.log.as_ref();
        for range in log.map(Log::damaged_ranges).unwrap_or_default() {
            problems.push(format!(
                "offsets {} to {} (exclusive) cannot be read: {} in {} at byte {}. With one replica they are lost; everything else is served",
                range.from, range.to, range.detail, range.file.display(), range.position
            ));
        }
        PartitionStatus {
            leading,
            leader_epoch,
            awaited,
            log_start: log.map_or(Offset::ZERO, Log::start),
            high_watermark,
            durable_end: log.map_or(Offset::ZERO, Log::durable),
            log_end: log.map_or(Offset::ZERO, Log::end),
            size_bytes: log.map_or(0, Log::size_bytes),
            problems,
        }
    }
}
