//! The result of one experiment.

use super::schedule::Step;
use crate::commands::doctor::Finding;
use std::time::Duration;

/// What one experiment measured.
#[derive(Debug)]
pub(super) struct Measurement {
    pub(super) step: Step,
    /// The controller when the fault began.
    pub(super) controller: Option<u32>,
    /// The number of records whose outcome was known when the fault began.
    pub(super) first_record: u64,
    /// The doctor's new findings, each with the time from the start of the fault to its first appearance.
    pub(super) findings: Vec<(Duration, Finding)>,
    /// The time from the end of the fault to a healthy cluster. `None` if the experiment did not get that far.
    pub(super) recovery: Option<Duration>,
    /// The longest time that a producer waited for an acknowledgement.
    pub(super) longest_pause: Duration,
}
