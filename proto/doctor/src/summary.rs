//! Shortens a list of findings for display. Fixes and the console's filters work on the whole list.

use crate::finding::Finding;

/// The most findings with one id and severity in a summarized list.
const LISTED_MAX: usize = 10;

/// Keeps the first findings of each id and severity, and replaces the others with one that counts them. `findings` must be in the order
/// of [`diagnose`](crate::diagnose).
pub fn summarize<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Vec<Finding> {
    let findings = Vec::from_iter(findings);
    let mut listed = Vec::new();
    for kind in findings.chunk_by(|one, next| one.id == next.id && one.severity == next.severity) {
        let (first, rest) = kind.split_at(if kind.len() > LISTED_MAX { LISTED_MAX - 1 } else { kind.len() });
        listed.extend(first.iter().copied().cloned());
        listed.extend(merge(rest));
    }
    listed
}

fn merge(findings: &[&Finding]) -> Option<Finding> {
    let first = findings.first()?;
    let count = findings.len();
    let merged = Finding::new(first.id, format!("{count} more findings of this kind"))
        .severity(first.severity)
        .brokers(findings.iter().flat_map(|finding| finding.brokers.iter().copied()))
        .evidence(findings.iter().map(|finding| finding.summary.clone()))
        .impact(format!("for the first of them: {}", first.impact))
        .remedy(
            "Look for a common cause. The command lists each finding with its advice.",
            "cairn doctor --all",
        );
    Some(Finding { count, ..merged })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FindingId, Severity};

    #[test]
    fn every_kind_is_summarized_without_losing_a_count_a_broker_or_a_severity() {
        for id in FindingId::ALL {
            let finding = |broker| {
                let severity = if broker < 10 { Severity::Critical } else { Severity::Warning };
                Finding::new(*id, "").severity(severity).brokers([broker])
            };
            let all = Vec::from_iter((0..100).map(finding));
            let mut listed = summarize(&all);
            let last = listed.pop().unwrap();
            assert_eq!(listed, all[..19]);
            assert_eq!((last.id, last.severity, last.count), (*id, Severity::Warning, 81));
            assert_eq!(last.brokers, Vec::from_iter(19..100));
        }
    }
}
