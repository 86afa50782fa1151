//! Validates that the batches from another replica are exactly the missing ones. Does no I/O.

use super::MissingRange;
use crate::{
    RepairError,
    options::{Planted, StoreBug},
    segment::scan::checked_batch,
    state::epochs::EpochCache,
};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset};
use cairn_record::Batch;

/// The constraints that the missing batches must satisfy.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules<'a> {
    /// The log's epochs.
    pub(super) epochs: &'a EpochCache,
    /// Whether epoch frames may be missing too. If so, only the epochs around the missing offsets are certain.
    pub(super) epochs_may_be_missing: bool,
    /// Compaction may have removed offsets.
    pub(super) may_have_gaps: bool,
    /// Lowest base offset allowed for the first batch. It is below the missing offsets if they begin at a log start
    /// that lies inside a batch.
    pub(super) first_base_min: Offset,
    /// The epoch of the last batch supplied before these.
    pub(super) epoch_before: Option<LeaderEpoch>,
    pub(super) planted: Planted,
}

impl Rules<'_> {
    fn allows(&self, epoch: LeaderEpoch, known: Option<LeaderEpoch>, missing_range: MissingRange) -> bool {
        if known == Some(epoch) {
            return true;
        }
        let highest =
            self.epochs.epoch_at(missing_range.to).or(self.epochs.latest().map(|latest| latest.epoch));
        self.epochs_may_be_missing && known <= Some(epoch) && Some(epoch) <= highest
    }
}

/// Splits `bytes` into validated batches. They must be all that exists of the missing offsets below `to`.
///
/// # Errors
/// `Rejected` at the first batch that does not match.
pub(super) fn validate_batches(
    mut bytes: Bytes,
    to: Offset,
    missing_range: MissingRange,
    rules: Rules<'_>,
) -> Result<Vec<Batch>, RepairError> {
    let reject = |offset: Offset, detail: String| RepairError::Rejected { offset, detail };
    if to <= missing_range.from || to > missing_range.to {
        let MissingRange { from, to: wanted_to } = missing_range;
        return Err(reject(
            from,
            format!("received batches up to {to}, but offsets {from} to {wanted_to} are missing"),
        ));
    }
    let mut next = missing_range.from;
    let mut epoch_before = rules.epoch_before;
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        let split = Batch::split_first(&mut bytes).map_err(|error| reject(next, error.to_string()))?;
        let Some(batch) = split else { break };
        let batch = checked_batch(batch.bytes().clone(), None).map_err(|detail| reject(next, detail))?;
        let header = batch.header();
        let base = Offset(header.base_offset);
        let end = Offset(header.next_offset());
        let epoch = LeaderEpoch(header.leader_epoch);
        if rules.planted.is(StoreBug::RepairUnchecked) {
            batches.push(batch);
            continue;
        }
        let is_first = batches.is_empty() && base >= rules.first_base_min;
        let follows = base == next || (base > next && rules.may_have_gaps) || (base < next && is_first);
        if !follows || end <= next || end > to {
            return Err(reject(
                next,
                format!("unexpected batch of offsets {base} to {end} in a range that ends at {to}"),
            ));
        }
        let known = rules.epochs.epoch_of(header);
        if !rules.allows(epoch, known, missing_range) || epoch_before.is_some_and(|before| epoch < before) {
            let known = known.map_or(-1, LeaderEpoch::get);
            return Err(reject(base, format!("a batch of leader epoch {epoch} where the log has {known}")));
        }
        next = end;
        epoch_before = Some(epoch);
        batches.push(batch);
    }
    if next < to && !rules.may_have_gaps && !rules.planted.is(StoreBug::RepairUnchecked) {
        return Err(reject(next, format!("the batches end at {next} and not at {to}")));
    }
    Ok(batches)
}

#[cfg(test)]
mod tests;
