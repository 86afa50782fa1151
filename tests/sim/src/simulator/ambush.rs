//! Targeted faults: delays an ISR proposal in the network while one of the proposed members crashes and restarts.
//! Random faults produce this combination too rarely.

use super::{
    Storm,
    event::{Event, Letter, Place},
    machine::End,
    world::World,
};
use crate::faulty_disk::CrashPolicy;
use cairn_base::ids::BrokerId;
use cairn_metadata::Command;
use rand::Rng;
use std::time::Duration;

/// Probability that an ISR proposal is targeted.
const ODDS: f64 = 0.2;

impl World {
    /// Returns how long to delay a letter, if at all. Crashes a broker that the letter names in the meantime.
    pub(super) fn ambush(&mut self, letter: &Letter) -> Option<Duration> {
        let Letter::Propose { command, .. } = letter else { return None };
        let Command::ChangePartition { broker: leader, isr, .. } = &**command else { return None };
        if self.nemesis.is_over() || !self.stage.random.random_bool(ODDS) {
            return None;
        }
        // A joining member is listed after the existing ones.
        let victim = isr.last().map(|(member, _)| *member).filter(|member| member != leader)?;
        self.stage.note(format_args!("ambush: b{victim} crashes while an ISR proposal is in flight"));
        let end = self.any_end(victim);
        self.end(victim, end);
        self.stage.between(20, 200, Event::Start(victim));
        if self.stage.random.random_bool(0.7) {
            // The broker restarts, and the others see it before its leader does.
            let (one, other) = (Place::Broker(victim), Place::Broker(*leader));
            self.stage.network.block(one, other);
            self.stage.network.block(other, one);
        }
        Some(Duration::from_millis(self.stage.random.random_range(300..1_200)))
    }

    /// Picks a kind of crash that the cluster guarantees to survive in its current state.
    pub(super) fn any_end(&mut self, victim: BrokerId) -> End {
        let policy = CrashPolicy::sample(&mut self.stage.random);
        match self.stage.random.random_range(0..4_u8) {
            0 | 1 if self.stage.settings.storm == Storm::Everything && self.may_lose(victim, true) => {
                End::DiskLost
            }
            0..=2 if self.may_lose(victim, false) => End::PowerCut(policy),
            _ => End::Kill,
        }
    }
}
