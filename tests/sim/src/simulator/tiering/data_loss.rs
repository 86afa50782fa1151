//! A scripted start of a run that loses committed records. One of three brokers is isolated and falls behind. Then all crash:
//! the second loses its disk, and the third stays down until the operator has elected other leaders. Uploaded records must survive.

use crate::simulator::{
    event::Event,
    machine::Crash,
    view::{Replica, View},
    world::World,
};
use anyhow::{Context as _, Result, ensure};
use cairn_base::ids::{BrokerId, Offset};
use cairn_metadata::{ClusterState, Command};
use rand::{RngExt, seq::IteratorRandom};
use std::time::Duration;

/// The script ends before this time.
const DEADLINE: Duration = Duration::from_secs(90);
/// How long the random faults last after the script.
const FAULT_PHASE: Duration = Duration::from_secs(3);

/// The stage of the script.
#[derive(Clone, Copy, Debug)]
pub(in crate::simulator) enum DataLoss {
    Forming,
    Isolating { stale: BrokerId, until: Duration },
    Electing { absent: BrokerId },
    Returning,
}

impl World {
    /// Starts the next stage if the current one has ended.
    pub(in crate::simulator) fn continue_data_loss(&mut self) -> Result<()> {
        let stage = self.data_loss.context("no script")?;
        let now = self.env.now();
        let latest = self.env.quorum.latest();
        ensure!(now < DEADLINE, "{stage:?} does not end: {latest:?}");
        self.env.schedule_between(200, 400, Event::Fault);
        self.env.settings.fault_phase = now + FAULT_PHASE;
        let has_topics = latest.topics.len() >= usize::try_from(self.env.settings.topics)?;
        self.data_loss = match stage {
            DataLoss::Forming
                if has_topics && self.is_fully_replicated() && self.env.oracle.acknowledgements > 0 =>
            {
                let stale = BrokerId(self.env.random.random_range(1..=3));
                self.isolate(stale);
                Some(DataLoss::Isolating {
                    stale,
                    until: now + Duration::from_millis(self.env.random.random_range(3_000..9_000)),
                })
            }
            DataLoss::Isolating { stale, until } if now >= until => {
                let [wiped, absent] = others(stale);
                self.crash(stale, Crash::Kill);
                self.crash(wiped, Crash::DiskLost);
                self.machines.get_mut(&absent).context("no such machine")?.crash(Crash::Kill, &mut self.env);
                self.env.network.restore();
                Some(DataLoss::Electing { absent })
            }
            DataLoss::Electing { absent } if self.elect_without(absent, &latest) => {
                self.env.schedule_between(0, 2_000, Event::Start(absent));
                Some(DataLoss::Returning)
            }
            DataLoss::Returning if self.is_fully_replicated() => None,
            _ => return Ok(()),
        };
        self.env.log(format_args!("script: {:?}", self.data_loss));
        Ok(())
    }

    /// Elects any running replica of each partition without a leader. Returns whether no such partition remains.
    fn elect_without(&mut self, absent: BrokerId, latest: &ClusterState) -> bool {
        let is_known = self.machines.values().all(|machine| {
            let live = latest.broker(machine.id).filter(|record| record.is_live()).map(|record| record.epoch);
            live == machine.process.as_ref().and_then(|process| process.epoch)
                && live.is_some() != (machine.id == absent)
        });
        let mut is_done = is_known;
        for partition in self.partitions() {
            let Some(record) =
                latest.partition(partition).filter(|record| is_known && record.leader.is_none())
            else {
                continue;
            };
            if let Some(replica) =
                record.replicas.iter().filter(|broker| *broker != absent).choose(&mut self.env.random)
            {
                let partition_epoch = record.partition_epoch;
                self.propose_as_operator(Command::ElectUnclean {
                    partition,
                    partition_epoch,
                    replica,
                    accept_data_loss: true,
                });
                is_done = false;
            }
        }
        is_done
    }
}

fn others(broker: BrokerId) -> [BrokerId; 2] {
    [0, 1].map(|step| BrokerId((broker.get() + step) % 3 + 1))
}

/// Removes from the expected state the records that neither the elected log nor the store has.
pub(in crate::simulator) fn apply_loss(view: &mut View<'_>, elected: &Replica) -> Result<()> {
    let oracle = &mut *view.oracle;
    let status = &elected.status;
    let found = elected.headers(status.local_start, status.log_end)?.unwrap_or_default();
    let uncommitted = found.iter().find(|header| {
        oracle
            .committed
            .get(&header.base_offset)
            .is_none_or(|known| known.leader_epoch != header.leader_epoch)
    });
    let mut shared_end = uncommitted.map_or(status.log_end, |header| Offset(header.base_offset));
    if oracle.link.is_some() && uncommitted.is_some() {
        // If a gap precedes that batch, the committed log may have a filler in it.
        let ends = found.iter().map(|header| Offset(header.next_offset()));
        shared_end = ends.filter(|end| *end <= shared_end).fold(status.local_start, Offset::max);
    }
    // The checks pause during an adoption, so the leader may already have reset the log that its followers still have.
    let may_be_reset = oracle.tier.prefix.is_some_and(|prefix| status.local_start >= prefix.end);
    if shared_end < oracle.high_watermark || may_be_reset {
        oracle.tier.diverged.extend(view.record.replicas.iter());
        view.compared.retain(|(_, id), _| *id != view.id);
    }
    // A prefix without records contradicts no log that reaches its end.
    let prefix = oracle
        .tier
        .uploaded()
        .filter(|prefix| shared_end < prefix.end && (!prefix.is_empty() || status.log_end < prefix.end));
    oracle.tier.was_reset |= prefix.is_some();
    oracle.lose_from(prefix.map_or(shared_end, |prefix| prefix.end));
    Ok(())
}
