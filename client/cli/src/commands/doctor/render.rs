//! Formats findings as text, as JSON and as the output of a Nagios plugin.

use crate::support::table::{counted, printable};
use cairn_doctor::{Finding, Severity, Snapshot, broker_list, worst};
use serde_json::{Value, json};
use std::fmt::Write as _;

/// Nagios reads 8 KiB of a plugin's output, and older versions and NRPE less. Further findings are left out.
const NAGIOS_BYTES_MAX: usize = 4000;

/// The brokers that responded without a report, so that most rules could not examine them.
fn without_report(snapshot: &Snapshot) -> Vec<u32> {
    snapshot.brokers.iter().filter(|(_, broker)| broker.report.is_none()).map(|(id, _)| *id).collect()
}

/// Counts the findings, including those that a summary stands for.
fn total<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> usize {
    findings.into_iter().map(|finding| finding.count).sum()
}

pub(super) fn json(snapshot: &Snapshot, findings: &[Finding]) -> Value {
    json!({
        "status": worst(findings).map_or("ok", Severity::name),
        "time_ms": snapshot.time_ms,
        "cluster_id": snapshot.view.as_ref().map(|view| &view.cluster_id),
        "brokers": snapshot.registered().len(),
        "brokers_responding": snapshot.brokers.len(),
        "brokers_without_report": without_report(snapshot),
        "unexamined_pools": snapshot.unexamined_pools,
        "unexamined_links": snapshot.unexamined_links,
        "topics_without_backup": snapshot.topics_without_backup,
        "effect": snapshot.effect(),
        "findings": findings,
    })
}

fn scope(snapshot: &Snapshot) -> String {
    if snapshot.registered().is_empty() {
        return "the brokers and partitions are unknown".into();
    }
    let partitions = counted(snapshot.view.as_ref().map_or(0, |view| view.partitions), "partition");
    format!(
        "{} of {} responded, {partitions}",
        snapshot.brokers.len(),
        counted(snapshot.registered().len() as u64, "broker")
    )
}

/// Formats one finding as a paragraph.
fn paragraph(finding: &Finding) -> String {
    let mut text = format!("{}\n", headline(finding));
    let evidence = finding
        .evidence
        .iter()
        .enumerate()
        .map(|(index, line)| (if index == 0 { "evidence:" } else { "" }, line));
    let rest = [
        ("impact:", &finding.impact),
        ("advice:", &finding.advice),
        ("command:", &finding.command),
        ("runbook:", &finding.runbook),
    ];
    for (label, line) in evidence.chain(rest) {
        // Writing into a String cannot fail.
        let _ = writeln!(text, "  {label:<9} {}", printable(line));
    }
    text
}

/// Formats a finding's severity, id and summary as one line, without a line break.
pub(crate) fn headline(finding: &Finding) -> String {
    format!("{} {}: {}", finding.severity.name(), finding.id.name(), printable(&finding.summary))
}

/// The paragraph that says which reads and writes fail. Empty if none do.
pub(crate) fn effect_text(snapshot: &Snapshot) -> String {
    let summary = snapshot.effect().and_then(|effect| effect.summary);
    summary.map(|summary| format!("outage: {}\n\n", printable(&summary))).unwrap_or_default()
}

pub(super) fn text(snapshot: &Snapshot, findings: &[Finding]) -> String {
    let mut text =
        findings.iter().fold(effect_text(snapshot), |text, finding| text + &paragraph(finding) + "\n");
    let count =
        if findings.is_empty() { "no findings".into() } else { counted(total(findings) as u64, "finding") };
    if snapshot.view.is_some() {
        let _ = writeln!(text, "{count} ({})", scope(snapshot));
    }
    if let Some(topics) = snapshot.topics_without_backup.filter(|topics| *topics > 0) {
        let topics = counted(topics, "topic");
        let _ = writeln!(
            text,
            "there is no backup of {topics}: that needs --remote-store and remote.backup.enable=true; see `cairn tier status`"
        );
    }
    let partial = without_report(snapshot);
    if !partial.is_empty() {
        let brokers = broker_list(&partial);
        let _ = writeln!(
            text,
            "only basic checks ran for {brokers}: no report, as from a broker that is older, starting or overloaded"
        );
    }
    for (pool, reason) in &snapshot.unexamined_pools {
        let _ = writeln!(text, "the functions of pool {pool} were not examined: {}", printable(reason));
    }
    for (link, reason) in &snapshot.unexamined_links {
        let _ = writeln!(text, "link {link} was not examined: {}", printable(reason));
    }
    text
}

/// Makes text safe for Nagios, which treats everything after a `|` as performance data.
pub(super) fn nagios_safe(text: &str) -> String {
    printable(text).replace('|', "/")
}

/// A status line with performance data, followed by one line per finding.
pub(super) fn nagios(snapshot: &Snapshot, findings: &[Finding]) -> String {
    let status = worst(findings).map_or("ok", Severity::name).to_uppercase();
    let summary = match findings {
        [] => format!("no findings ({})", scope(snapshot)),
        [only] => format!("{}: {}", only.id.name(), only.summary),
        [first, rest @ ..] => format!("{}: {} (and {} more)", first.id.name(), first.summary, total(rest)),
    };
    let count = |severity| total(findings.iter().filter(|finding| finding.severity == severity));
    let mut text = format!(
        "CAIRN {status} - {} | critical={};;0;0 warning={};0;;0 brokers_responding={};;;0",
        nagios_safe(&summary),
        count(Severity::Critical),
        count(Severity::Warning),
        snapshot.brokers.len(),
    );
    if let Some(view) = &snapshot.view {
        let effect = snapshot.effect().unwrap_or_default();
        let offline = view.partitions_without_leader.max(effect.unreadable_partitions);
        let degraded = view.degraded_partitions.max(effect.unwritable_partitions);
        let _ = write!(text, " partitions_offline={offline};;;0 partitions_degraded={degraded};;;0");
    }
    text.push('\n');
    for finding in findings {
        let line = nagios_safe(&format!(
            "{}. Impact: {}. {} See {}",
            headline(finding),
            finding.impact,
            finding.advice,
            finding.runbook
        ));
        if text.len() + line.len() >= NAGIOS_BYTES_MAX {
            break;
        }
        let _ = writeln!(text, "{line}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_doctor::FindingId;

    #[test]
    fn nagios_output_has_one_separator_and_a_bounded_size() {
        let finding =
            Finding::new(FindingId::ConsumerStalled, "group a|b\nc has stopped").impact("1 record waiting");
        let text = nagios(&Snapshot::default(), &vec![finding; 500]);
        assert_eq!(
            text.lines().next().unwrap(),
            "CAIRN WARNING - consumer-stalled: group a/b\u{fffd}c has stopped (and 499 more) | critical=0;;0;0 warning=500;0;;0 brokers_responding=0;;;0"
        );
        assert!(
            text.matches('|').count() == 1 && text.len() <= NAGIOS_BYTES_MAX && text.lines().count() > 10
        );
    }

    #[test]
    fn a_note_alone_is_ok() {
        let findings = [Finding::new(FindingId::TrafficDrop, "less")];
        assert_eq!(json(&Snapshot::default(), &findings)["status"], "ok");
        assert!(nagios(&Snapshot::default(), &findings).starts_with("CAIRN OK - traffic-drop: less |"));
    }
}
