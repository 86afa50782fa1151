//! Allocates producer ids, and skips those that a restored disk may have forgotten.
//!
//! A broker cannot tell that its disk went back in time (decision 100). If it issued an id again, a log would take one producer's
//! batches for retries of the other's, and acknowledge them without appending. So every restart raises the next id to a floor that
//! grows by one each millisecond. The forgotten ids are below it, unless they were used up faster than that, or a clock was ahead.
//!
//! The floor stays within the generation's range. It therefore implies no recovery, and reaches no transactional or foreign id.

use crate::{ClusterState, Command, Generation, Outcome, Rejection};
use cairn_base::{ids::ProducerId, levels::Feature};

/// At this time, the start of 2025, the floor is the first id of the generation.
const FLOOR_ORIGIN_MS: i64 = 1_735_689_600_000;
/// The floor leaves the last eighth of a generation's ids. A clock reaches it in 2055.
const FLOOR_MAX: u64 = 7 << 37;
/// Without a floor, a restart skips between one and two times this many ids.
const GAP: u32 = 500_000;

impl ClusterState {
    /// Returns the command with which a restarted broker skips producer ids. If the feature level has no floor, or the clock gives
    /// none above the next id, it skips a `random` number, because the forgotten history may have such gaps too.
    pub fn producer_id_skip(&self, wall_ms: i64, random: u32) -> Command {
        let elapsed_ms =
            u64::try_from(wall_ms.saturating_sub(FLOOR_ORIGIN_MS)).ok().filter(|ms| *ms <= FLOOR_MAX);
        let floor =
            elapsed_ms.map(|ms| ProducerId((generation_of(self.next_producer).first() + ms).cast_signed()));
        match floor {
            Some(floor)
                if floor > self.next_producer && self.feature_level.allows(Feature::MetadataFormat7) =>
            {
                Command::RaiseProducerIds { floor }
            }
            _ => Command::AllocateProducerIds { count: GAP + random % GAP },
        }
    }

    pub(super) fn allocate_producer_ids(&mut self, count: u32) -> Result<Outcome, Rejection> {
        let first = self.next_producer;
        match first.get().checked_add(i64::from(count)) {
            Some(next) => self.next_producer = ProducerId(next),
            None => return Err(Rejection::LimitReached("all producer ids are used up".into())),
        }
        Ok(Outcome::ProducerIds { first, count })
    }

    pub(super) fn raise_producer_ids(&mut self, floor: ProducerId) -> Result<Outcome, Rejection> {
        let next = self.next_producer.max(floor);
        if generation_of(next) != generation_of(self.next_producer) {
            return Err(Rejection::Invalid(format!("producer id {floor} belongs to a later generation")));
        }
        self.next_producer = next;
        Ok(Outcome::ProducerIds { first: next, count: 0 })
    }
}

fn generation_of(id: ProducerId) -> Generation {
    Generation::of(id.get().unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use cairn_base::{ids::PartitionIndex, levels::FeatureLevel};

    const NOW_MS: i64 = 1_800_000_000_000;

    fn state(feature_level: FeatureLevel) -> ClusterState {
        ClusterState { feature_level, ..Cluster::with_brokers(1).state }
    }

    fn apply(state: &mut ClusterState, command: &Command) -> ProducerId {
        state.apply(state.index.next(), command).unwrap();
        state.next_producer
    }

    fn restart(state: &mut ClusterState, wall_ms: i64) -> ProducerId {
        let skip = state.producer_id_skip(wall_ms, 7);
        apply(state, &skip)
    }

    #[test]
    fn restored_state_continues_after_the_forgotten_ids() {
        let mut copy = state(FeatureLevel::LATEST);
        let mut lost = copy.clone();
        restart(&mut lost, NOW_MS);
        let forgotten = apply(&mut lost, &Command::AllocateProducerIds { count: 5_000_000 });
        assert!(restart(&mut copy, NOW_MS + 86_400_000) >= forgotten);
    }

    #[test]
    fn wrong_clock_or_earlier_level_skips_a_random_gap() {
        let gap = Command::AllocateProducerIds { count: GAP + 7 };
        let mut latest = state(FeatureLevel::LATEST);
        let floor = restart(&mut latest, NOW_MS);
        for wall_ms in [i64::MIN, 0, NOW_MS - 1, NOW_MS, 2 * NOW_MS, i64::MAX] {
            assert_eq!(latest.producer_id_skip(wall_ms, 7), gap, "{wall_ms}");
        }
        let earlier = state(Feature::MetadataFormat6.level());
        assert_eq!(earlier.producer_id_skip(NOW_MS, 7), gap);
        assert!(earlier.check(&Command::RaiseProducerIds { floor }).is_err());
    }

    #[test]
    fn floor_stays_in_its_generation_and_lowers_nothing() {
        let mut state = state(FeatureLevel::LATEST);
        state.next_producer = ProducerId(Generation(3).first().cast_signed());
        let floor = restart(&mut state, FLOOR_ORIGIN_MS + FLOOR_MAX.cast_signed());
        assert_eq!(floor.get().unsigned_abs(), Generation(3).first() + FLOOR_MAX);
        assert_eq!(generation_of(floor), Generation(3));
        assert!(floor.for_transactions(PartitionIndex(1023)).get() < 1 << 53, "JSON clients have 53 bits");
        assert_eq!(apply(&mut state, &Command::RaiseProducerIds { floor: ProducerId(-5) }), floor);
        let later = ProducerId(Generation(4).first().cast_signed());
        assert!(state.check(&Command::RaiseProducerIds { floor: later }).is_err());
    }
}
