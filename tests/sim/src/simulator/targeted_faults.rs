//! Targeted faults: delays an ISR proposal in the network while one of the proposed members crashes and restarts.
//! Random faults produce this combination too rarely.

use super::{
    FaultProfile,
    event::{Datagram, Endpoint, Event},
    machine::Crash,
    world::World,
};
use crate::faulty_disk::CrashPolicy;
use cairn_base::ids::BrokerId;
use cairn_metadata::{BrokerSet, Command};
use rand::RngExt;
use std::time::Duration;

/// Probability that an ISR proposal is targeted.
const PROBABILITY: f64 = 0.2;

impl World {
    /// Returns how long to delay a datagram, if at all. During the delay, crashes a broker that the datagram names.
    pub(super) fn delay_isr_proposal(&mut self, datagram: &Datagram) -> Option<Duration> {
        // A wiped disk would take the unmounted directories with it.
        if self.env.settings.several_directories {
            return None;
        }
        let Datagram::Propose { command, .. } = datagram else { return None };
        let Command::ChangePartition { partition, broker: leader, isr, .. } = &**command else { return None };
        // A repeated proposal may have been applied already.
        let members: BrokerSet = isr.iter().map(|(member, _)| *member).collect();
        if self.env.quorum.latest().partition(*partition).is_some_and(|record| record.isr == members) {
            return None;
        }
        if self.nemesis.is_over()
            || self.env.settings.lasting_fault.is_some()
            || self.env.settings.full_disks
            || self.is_scripted()
            || !self.env.random.random_bool(PROBABILITY)
        {
            return None;
        }
        // A joining member is listed after the existing ones.
        let victim = isr.last().map(|(member, _)| *member).filter(|member| member != leader)?;
        self.env.log(format_args!("ambush: b{victim} crashes while an ISR proposal is in flight"));
        let crash = self.sample_crash(victim);
        self.crash(victim, crash);
        self.env.schedule_between(20, 200, Event::Start(victim));
        if self.env.random.random_bool(0.7) {
            // The broker restarts, and the others see it before its leader does.
            let crashed = Endpoint::Broker(victim);
            let proposer = Endpoint::Broker(*leader);
            self.env.network.block(crashed, proposer);
            self.env.network.block(proposer, crashed);
        }
        Some(Duration::from_millis(self.env.random.random_range(300..1_200)))
    }

    /// Picks a kind of crash that the cluster guarantees to survive in its current state.
    pub(super) fn sample_crash(&mut self, victim: BrokerId) -> Crash {
        let policy = CrashPolicy::sample(&mut self.env.random);
        match self.env.random.random_range(0..4_u8) {
            0 | 1 if self.env.settings.faults == FaultProfile::Everything && self.may_lose(victim, true) => {
                Crash::DiskLost
            }
            0..=2 if self.may_lose(victim, false) => Crash::PowerLoss(policy),
            _ => Crash::Kill,
        }
    }
}
