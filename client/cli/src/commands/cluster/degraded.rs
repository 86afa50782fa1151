//! Summarizes degraded partitions for `cluster status` and `cluster health`.

use crate::support::table;
use cairn_client::ClusterStatus;
use std::fmt::Write as _;

/// The number of partitions that are listed by name for each problem.
const NAMES_SHOWN_MAX: usize = 8;

/// Groups degraded partitions as (reason, advice, names), so that one stopped broker does not fill the screen.
pub(super) fn causes(status: &ClusterStatus) -> Vec<(&str, &str, Vec<String>)> {
    let mut causes: Vec<(&str, &str, Vec<String>)> = Vec::new();
    for degraded in &status.degraded {
        let name = format!("{}/{}", degraded.topic, degraded.partition);
        match causes.iter_mut().find(|(reason, ..)| *reason == degraded.reason) {
            Some((.., names)) => names.push(name),
            None => causes.push((&degraded.reason, &degraded.advice, vec![name])),
        }
    }
    causes
}

pub(super) fn partition_names(names: &[String]) -> String {
    let shown = names.iter().take(NAMES_SHOWN_MAX).cloned().collect::<Vec<_>>().join(" ");
    match names.len().saturating_sub(NAMES_SHOWN_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

pub(super) fn degraded_text(status: &ClusterStatus) -> String {
    let mut text = String::new();
    for (reason, advice, names) in causes(status) {
        let [reason, advice, shown] = [reason, advice, &partition_names(&names)].map(table::printable);
        let _ = writeln!(text, "\ndegraded: {reason}\n  {advice}\n  partitions: {shown}");
    }
    text
}
