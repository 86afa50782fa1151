//! In a run with tiering, a consumer returns to old offsets and searches them by time and by epoch. After the store's last
//! fault, it reads the whole log once more.

use super::Consumer;
use crate::simulator::{env::Env, event::Request};
use anyhow::{Result, ensure};
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_replication::{OffsetLookup, OffsetQuery};
use rand::{RngExt, seq::IteratorRandom};

impl Consumer {
    /// Sometimes moves the position back, or returns a lookup to send instead of the next fetch.
    pub(super) fn revisit(&mut self, env: &mut Env) -> Option<Request> {
        env.settings.tier.as_ref()?;
        let is_healed = env.tiering.healed_at.is_some();
        if is_healed && std::mem::take(&mut self.owes_reread) {
            self.position = Offset::ZERO;
            self.last_epoch = None;
        }
        let choice = Some(env.random.random_range(0..40_u8)).filter(|choice| *choice < 5)?;
        let oracle = env.oracle.partition(self.session.partition);
        let batch = oracle.batches(Offset::ZERO, self.position).choose(&mut env.random)?;
        let epoch = LeaderEpoch(batch.leader_epoch);
        let query = match choice {
            0..3 if is_healed => return None,
            0..3 => {
                // The position may be inside a batch, and a later deletion then puts the log start there.
                let position = Offset(env.random.random_range(batch.base_offset..batch.next_offset()) + 1);
                self.position = position.min(self.position);
                self.last_epoch = Some(epoch);
                return None;
            }
            _ if oracle.is_compacted || oracle.has_transactions => return None,
            3 if batch.max_timestamp_ms < 0 => return None,
            3 => OffsetQuery::Timestamp(batch.max_timestamp_ms),
            _ => OffsetQuery::EpochEnd(epoch),
        };
        Some(Request::Lookup(self.session.partition, query, self.session.epoch))
    }

    /// A lookup must find the first match among the records that this consumer has read and that are not deleted.
    pub(super) fn check_lookup(&self, query: OffsetQuery, found: OffsetLookup, env: &mut Env) -> Result<()> {
        let oracle = env.oracle.partition(self.session.partition);
        let is_match = |batch: &cairn_record::BatchHeader| match query {
            OffsetQuery::Timestamp(timestamp_ms) => batch.max_timestamp_ms >= timestamp_ms,
            OffsetQuery::EpochEnd(epoch) => batch.leader_epoch > epoch.get(),
            _ => false,
        };
        let first_from = |start| {
            oracle
                .batches(start, self.position)
                .find(|batch| is_match(batch))
                .map(|batch| Offset(batch.base_offset))
        };
        let Some((lowest, highest)) = first_from(Offset::ZERO).zip(first_from(oracle.deleted_to())) else {
            return Ok(());
        };
        ensure!(
            found.offset.is_some_and(|offset| (lowest..=highest).contains(&offset)),
            "R1: {query:?} finds {found:?}, expected an offset from {lowest} to {highest}"
        );
        Ok(())
    }
}
