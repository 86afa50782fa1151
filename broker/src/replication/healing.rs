//! Damaged copies are healed from other replicas.
//!
//! What always holds: offsets that are committed come from any replica in sync, the rest from the leader only, always in the
//! leader epoch of the image; the log itself takes nothing but exactly what it lacks.

use super::{FetchError, Replicas, floor::RepairSources};
use crate::{
    ids::{BrokerId, LeaderEpoch, Offset, TopicPartition},
    metadata::{ClusterState, PartitionRecord},
    storage::{HealError, Lacking, Log},
};
use bytes::Bytes;
use tokio::sync::watch;

/// Bytes that are asked for at a time.
const RANGE_BYTES: usize = 4 << 20;
/// Segments of one partition that are healed in a row; damage may come faster than it is healed.
const PARTS_MAX: usize = 10_000;

/// Batches that one replica asks another one for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeRequest {
    /// Of what.
    pub partition: TopicPartition,
    /// Both replicas must be in this epoch.
    pub leader_epoch: LeaderEpoch,
    /// The first offset.
    pub from: Offset,
    /// Behind the last one.
    pub to: Offset,
    /// About so much; at least one batch.
    pub bytes_max: usize,
}

/// All that a replica has from the first offset asked for up to `next_offset`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// Whole batches.
    pub batches: Bytes,
    /// Where to ask on.
    pub next_offset: Offset,
    /// How far the replica's log was compacted when it was read.
    pub compacted_to: Offset,
}

/// How other brokers are asked. Blocking.
pub trait RangeSource {
    /// Asks one of them.
    ///
    /// # Errors
    /// It has not answered, or refused, in words.
    fn range(&self, broker: BrokerId, request: RangeRequest) -> Result<Range, String>;
}

impl Replicas {
    /// Rises when damage was found in a copy of this broker.
    pub fn damage_news(&self) -> watch::Receiver<u64> {
        self.inner.table.damage_news.subscribe()
    }

    /// Serves another replica's [`RangeRequest`]. Blocking.
    ///
    /// # Errors
    /// This copy is not in that epoch, is damaged there itself, or does not know the offsets to be committed.
    pub fn range(&self, request: &RangeRequest) -> Result<Range, FetchError> {
        let RangeRequest { partition, leader_epoch, from, to, bytes_max } = *request;
        let partition = self.inner.table.get(partition).ok_or(FetchError::UnknownPartition)?;
        partition.range(leader_epoch, (from, to), bytes_max)
    }

    /// Heals every damaged copy for which another replica has what is missing. Whether any damage is left. Blocking.
    pub fn heal(&self, image: &ClusterState, source: &dyn RangeSource) -> bool {
        let mut is_left = false;
        for partition in self.inner.table.all() {
            let log = partition.log.as_ref().filter(|log| log.first_damaged().is_some());
            let (Some(log), Some(record)) = (log, image.partition(partition.id)) else { continue };
            let asked = Asked { partition: partition.id, record, broker: self.inner.links.broker, source };
            if let Err(error) = asked.heal(log) {
                tracing::warn!("{}: a damaged copy cannot be healed now: {error}", partition.id);
                is_left = true;
            }
        }
        is_left
    }

    /// Whether somebody may have what nobody had for a damaged copy as of an earlier image: another replica has come into sync, or
    /// another leadership has begun.
    pub fn may_heal(&self, earlier: &ClusterState, image: &ClusterState) -> bool {
        let may = |id: TopicPartition| {
            let Some((before, now)) = earlier.partition(id).zip(image.partition(id)) else { return false };
            now.leader_epoch != before.leader_epoch || !now.isr.is_subset(&before.isr)
        };
        self.inner.table.all().iter().any(|partition| partition.is_damaged() && may(partition.id))
    }
}

/// Why a copy stays damaged for now.
#[derive(Debug, thiserror::Error)]
enum Unhealed {
    #[error(transparent)]
    Log(#[from] HealError),
    #[error("nobody has offsets {from} to {to}: {answers}", from = .lacking.from, to = .lacking.to)]
    Nowhere { lacking: Lacking, answers: String },
}

/// One damaged copy, and who may have what it lacks.
struct Asked<'a> {
    partition: TopicPartition,
    record: &'a PartitionRecord,
    broker: BrokerId,
    source: &'a dyn RangeSource,
}

impl Asked<'_> {
    fn heal(&self, log: &Log) -> Result<(), Unhealed> {
        for _ in 0..PARTS_MAX {
            let Some(mut healing) = log.heal()? else { return Ok(()) };
            let mut sources = RepairSources::default();
            while let Some(lacking) = healing.lacks() {
                self.ask(lacking, &mut |range| {
                    if !sources.admit((lacking.from, lacking.to), range.compacted_to) {
                        let detail = "its log is compacted further than the offsets copied so far".into();
                        return Err(HealError::Refused { offset: lacking.from, detail });
                    }
                    healing.give(range.batches, range.next_offset)
                })?;
            }
            match healing.finish() {
                // It begins anew.
                Ok(()) | Err(HealError::Overtaken) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Asks one after the other, the leader first, until one has it.
    fn ask(
        &self,
        lacking: Lacking,
        take: &mut dyn FnMut(Range) -> Result<(), HealError>,
    ) -> Result<(), Unhealed> {
        let leader_epoch = self.record.leader_epoch;
        let Lacking { from, to } = lacking;
        let request =
            RangeRequest { partition: self.partition, leader_epoch, from, to, bytes_max: RANGE_BYTES };
        let mut answers = Vec::new();
        for broker in self.sources() {
            let refusal = match self.source.range(broker, request) {
                Ok(range) => match take(range) {
                    Ok(()) => return Ok(()),
                    Err(HealError::Refused { offset, detail }) => format!("{detail} (at {offset})"),
                    Err(error) => return Err(error.into()),
                },
                Err(refusal) => refusal,
            };
            answers.push(format!("broker {broker}: {refusal}"));
        }
        if answers.is_empty() {
            answers.push("there is no other replica in sync".into());
        }
        Err(Unhealed::Nowhere { lacking, answers: answers.join("; ") })
    }

    fn sources(&self) -> Vec<BrokerId> {
        let others = self.record.isr.iter().filter(|member| Some(*member) != self.record.leader);
        let may_have_it = |member: &BrokerId| *member != self.broker && !self.record.unfit.contains(*member);
        self.record.leader.into_iter().chain(others).filter(may_have_it).collect()
    }
}
