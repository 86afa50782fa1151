//! The invariants that hold for every partition at all times, one per file. Each check takes a view of a partition and
//! returns any violation.

mod candidate_completeness;
mod committed_by_leaders;
mod deleted_keys;
mod demotion;
mod durable_acknowledgement;
mod high_watermark_gate;
mod leader_completeness;
mod local_start;
mod log_matching;
mod log_start;
mod one_leader_per_epoch;
mod quorum_superset;
mod recorded_losses;
mod recovered_prefix;

pub(super) use deleted_keys::check_now as check_deleted_keys;
pub(super) use demotion::check as check_demotion;

use super::view::View;
use anyhow::{Context, Result};

/// An invariant, and its check.
type Check = (&'static str, fn(&mut View<'_>) -> Result<()>);

/// The order matters: the leaders' commits must be recorded before replicas are compared with them.
const CHECKS: &[Check] = &[
    ("I34 recovered prefix", recovered_prefix::check),
    ("I11 one leader per epoch", one_leader_per_epoch::check),
    ("I13 high watermark gate", high_watermark_gate::check),
    ("I3 quorum superset", quorum_superset::check),
    ("I9 losses are on record", recorded_losses::check),
    ("I7 committed by leaders", committed_by_leaders::check),
    ("I21 durable acknowledgement", durable_acknowledgement::check),
    ("I4 log matching", log_matching::check),
    ("I1 leader completeness", leader_completeness::check),
    ("I2 candidate completeness", candidate_completeness::check),
    ("I39 log start", log_start::check),
    ("R1 local start", local_start::check),
    ("R7 kept start", super::tiering::check_kept_start),
    ("deleted keys stay deleted", deleted_keys::check),
];

/// Checks all invariants.
pub(super) fn check(view: &mut View<'_>) -> Result<()> {
    for (name, check) in CHECKS {
        check(view).with_context(|| format!("{name}, partition {}, {:?}", view.id, view.record))?;
    }
    Ok(())
}
