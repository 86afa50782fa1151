//! Checks each change of a pointer: it moves only forward and only for the current leader (R3), and its start passes only
//! records that were deleted on request or have expired (R1).

use super::{Path, objects, switches::TurnedOff};
use crate::simulator::{
    clock::WALL_START_MS,
    env::Env,
    oracle::PartitionOracle,
    world::{World, partitions_of},
};
use anyhow::{Context as _, Result, ensure};
use cairn_base::ids::{BrokerId, Offset, TopicPartition};
use cairn_metadata::{ClusterState, Command, TierKind, TierPointer, TieringChange};
use cairn_record::BatchHeader;
use cairn_tier::format::ObjectName;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// No simulated producer writes a larger batch.
const BATCH_BYTES_MAX: usize = 1_300;

/// What the checkers know about one partition's use of the store.
#[derive(Default)]
pub(in crate::simulator) struct TierOracle {
    /// The committed pointer, unless it is a backup's. Until an adoption, it is the one that the lost quorum had.
    pub(in crate::simulator) prefix: Option<TierPointer>,
    /// The committed pointer of a backup, in the same way.
    pub(super) backup: Option<TierPointer>,
    /// Whether the partition has been tiered since its creation, so that every deletion has raised its pointer's start.
    pub(in crate::simulator) is_always_tiered: Option<bool>,
    /// The highest start that a tier's pointer has had.
    pub(super) start_max: Offset,
    /// The highest offset of a client's DeleteRecords request.
    pub(in crate::simulator) requested_to: Offset,
    /// Set once tiering has been turned off.
    pub(super) turned_off: Option<TurnedOff>,
    /// The highest local start of any replica.
    pub(in crate::simulator) local_start_max: Offset,
    /// The replicas that may still have records which an unclean election has lost.
    pub(in crate::simulator) diverged: BTreeSet<BrokerId>,
    /// Whether an election has chosen a log that does not continue the prefix or the backup.
    pub(super) was_reset: bool,
    /// The committed manifest and the objects that it uses.
    pub(super) used: BTreeSet<ObjectName>,
    /// When the partition last stopped using the store.
    pub(super) dropped_at: Option<Duration>,
}

impl TierOracle {
    /// Returns the pointer to the records that survive any election.
    pub(in crate::simulator) fn uploaded(&self) -> Option<TierPointer> {
        self.prefix.or(self.backup)
    }

    pub(in crate::simulator) fn end(&self) -> Offset {
        self.prefix.map_or(Offset::ZERO, |prefix| prefix.end)
    }
}

impl PartitionOracle {
    /// Returns the offset below which a consumer may find that records are gone.
    pub(in crate::simulator) fn deleted_to(&self) -> Offset {
        if self.tier.is_always_tiered == Some(true) { self.tier.start_max } else { self.delete_requested_to }
    }
}

impl World {
    /// Checks what the last command did to the pointers. Runs before the replicas are checked against them.
    pub(in crate::simulator) fn check_pointers(&mut self, after: &Arc<ClusterState>) -> Result<()> {
        let env = &mut self.env;
        if env.settings.tier.is_none() {
            return Ok(());
        }
        let before = std::mem::replace(&mut env.tiering.checked, Arc::clone(after));
        for id in partitions_of(&before).into_iter().chain(partitions_of(after)).collect::<BTreeSet<_>>() {
            let old = before.tiering.pointer(id);
            let new = after.tiering.pointer(id);
            if old != new {
                env.log(format_args!(
                    "the pointer of {id} is {:?}",
                    new.map(|new| (new.kind, new.start..new.end, new.manifest))
                ));
            }
            check_partition(id, &before, after, env)
                .with_context(|| format!("the pointer of {id} moves from {old:?} to {new:?}"))?;
        }
        env.tiering.last_command = None;
        Ok(())
    }
}

fn check_partition(
    id: TopicPartition,
    before: &ClusterState,
    after: &ClusterState,
    env: &mut Env,
) -> Result<()> {
    let kind_in = |image: &ClusterState| image.tier_kind(image.topic(id.topic)?);
    let old = before.tiering.pointer(id);
    let new = after.tiering.pointer(id);
    let now = env.now();
    let is_by_leader = is_proposed_by_leader(id, before, env);
    let oracle = env.oracle.partition(id);
    let coverage = &mut env.tiering.coverage;
    *oracle.tier.is_always_tiered.get_or_insert(true) &= kind_in(after) == Some(TierKind::Tier);
    let gains_replica = before
        .partition(id)
        .zip(after.partition(id))
        .is_some_and(|(before, after)| !after.replicas.is_subset(&before.replicas));
    coverage.record(Path::Reassignment, gains_replica && oracle.tier.local_start_max > oracle.deleted_to());
    let is_unlimited = env.settings.full_disks
        && after
            .topic(id.topic)
            .is_some_and(|topic| !topic.configs.keys().any(|name| name.starts_with("local.")));
    coverage.record(Path::SpaceFreed, is_unlimited && oracle.tier.local_start_max > oracle.deleted_to());
    coverage.record(Path::DeposedCommit, is_by_leader == Some(false));
    if after.tiering.is_recovered && !before.tiering.is_recovered {
        return Ok(());
    }
    if kind_in(after).is_none() {
        ensure!(new.is_none(), "R3: the topic does not use the store");
        coverage.record(Path::PointerDropped, old.is_some());
        if kind_in(before) == Some(TierKind::Tier) {
            oracle.tier.turned_off = after.partition(id).map(TurnedOff::at);
        }
        oracle.delete_requested_to = oracle.delete_requested_to.max(oracle.tier.end());
        oracle.tier.dropped_at = kind_in(before).map(|_| now).or(oracle.tier.dropped_at);
        oracle.tier.prefix = None;
        oracle.tier.backup = None;
        oracle.tier.used = BTreeSet::new();
        return Ok(());
    }
    if old != new {
        let new = new.context("R3: the pointer is lost")?;
        let is_adopted = before.tiering.is_recovered
            && matches!(
                env.tiering.last_command,
                Some((_, Command::AlterTiering(TieringChange::AdoptPointers(_))))
            );
        coverage.record(Path::Adoption, is_adopted);
        ensure!(is_adopted || is_by_leader == Some(true), "R3: its proposer is not the current leader");
        ensure!(old.is_none_or(|old| old.start <= new.start && old.end <= new.end), "R3: it moves back");
        if new.kind == TierKind::Tier {
            check_start(id, new.start, after, env)?;
        }
    }
    if after.tiering.is_recovered || (old == new && !before.tiering.is_recovered) {
        return Ok(());
    }
    let oracle = env.oracle.partition(id);
    let end = oracle.tier.end();
    oracle.tier.prefix = new.copied().filter(|new| new.kind == TierKind::Tier);
    oracle.tier.backup = new.copied().filter(|new| new.kind == TierKind::Backup);
    ensure!(
        oracle.tier.end().max(oracle.deleted_to()) >= end,
        "R1: the adoption omits tiered records below {end}"
    );
    objects::check_commit(id, new, env)
}

/// Returns `None` if the last command has no entry for the partition.
fn is_proposed_by_leader(id: TopicPartition, image: &ClusterState, env: &Env) -> Option<bool> {
    let (proposer, command) = env.tiering.last_command.as_ref()?;
    let epoch = match command {
        Command::CommitTiers { commits, .. } => {
            commits.iter().find(|entry| entry.partition == id)?.leader_epoch
        }
        Command::RaiseTierStarts { starts, .. } => {
            starts.iter().find(|entry| entry.partition == id)?.leader_epoch
        }
        _ => return None,
    };
    image.partition(id).map(|record| (record.leader, record.leader_epoch) == (Some(*proposer), epoch))
}

/// Requires a cause for a new start, and then allows the deletion of the records below it.
fn check_start(id: TopicPartition, start: Offset, image: &ClusterState, env: &mut Env) -> Result<()> {
    let wall_ms = WALL_START_MS + i64::try_from(env.now().as_millis())?;
    let oracle = env.oracle.partition(id);
    if start <= oracle.tier.start_max {
        return Ok(());
    }
    let is_requested = start <= oracle.delete_requested_to;
    let policy = image.topic(id.topic).and_then(|topic| image.tier_policy(topic)).context("no policy")?;
    // The leader's size also counts its uncommitted batches, and is an estimate.
    let unknown_bytes = (oracle.sent.len().saturating_sub(oracle.offsets.len()) + 1) * BATCH_BYTES_MAX;
    let later_bytes: usize = oracle.batches(start, oracle.high_watermark).map(BatchHeader::total_bytes).sum();
    let is_too_large =
        policy.retention_bytes.is_some_and(|limit| (later_bytes + unknown_bytes) as u64 >= limit);
    let newest_ms =
        oracle.batches(oracle.delete_requested_to, start).map(|header| oracle.arrived_ms(header)).max();
    let age_ms = wall_ms - newest_ms.unwrap_or(0);
    let is_too_old = policy.retention_ms.is_some_and(|limit| age_ms >= limit || env.tiering.has_clock_fault);
    ensure!(
        start <= oracle.high_watermark && (is_requested || is_too_large || is_too_old),
        "R1: it drops records that are {age_ms} ms old and keeps {later_bytes} bytes, under {policy:?}"
    );
    env.tiering.coverage.record(if is_requested { Path::DeleteRecords } else { Path::Retention }, true);
    oracle.tier.start_max = start;
    oracle.delete_requested_to = oracle.delete_requested_to.max(start);
    Ok(())
}
