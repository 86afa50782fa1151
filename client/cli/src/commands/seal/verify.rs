//! `cairn seal verify`: compares a topic with its evidence, and prints the differences.

use super::trust::{TrustArgs, cosigners};
use crate::support::{
    exit::Exit, failure::Failure, progress::Progress, session::Session, table::counted, values,
};
use cairn_seal::audit::{self, Kind, PartitionReport, Policy, Report, VerifyOptions};
use cairn_values::{ValueError, text::printable};
use std::{path::PathBuf, sync::OnceLock};

/// The arguments of `cairn seal verify`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The sealed topic
    topic: String,
    /// The sealer's evidence directory, or a copy of it
    #[arg(long, value_name = "DIRECTORY")]
    dir: PathBuf,
    #[command(flatten)]
    trust: TrustArgs,
    /// Require the evidence to extend the checkpoints that --save stored in this directory
    #[arg(long, value_name = "DIRECTORY")]
    since: Option<PathBuf>,
    /// Store the checkpoints here if the topic passes. The evidence must extend those that are already here
    #[arg(long, value_name = "DIRECTORY")]
    save: Option<PathBuf>,
    /// Accept missing records where the log is compacted
    #[arg(long)]
    compacted: bool,
    /// Accept that the sealer started new trees, and that the sealed records which they replace are lost
    #[arg(long)]
    accept_loss: bool,
    /// Like --accept-loss, but only for trees that the sealer started up to this time, such as 2026-01-31T12:00:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "accept_loss", value_parser = time_ms)]
    accept_loss_until: Option<u64>,
    /// Fail if any offset was removed, even by retention
    #[arg(long, conflicts_with = "compacted")]
    forbid_removal: bool,
    /// List at most this many ranges of offsets for each partition and kind of finding
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    max_ranges: usize,
}

fn time_ms(text: &str) -> Result<u64, ValueError> {
    Ok(u64::try_from(cairn_values::strict_timestamp_ms(text, values::now_ms())?).unwrap_or(0))
}

/// Verifies the topic and prints the report. Fails if that does not pass, with [`Exit::Mismatch`] unless it is undecided.
pub(super) async fn run(args: &Args, session: &Session) -> Result<(), Failure> {
    let (key, quorum) = args.trust.keys()?;
    let Args { topic, dir, since, save, compacted, accept_loss, forbid_removal, max_ranges, .. } =
        args.clone();
    let accept_loss_until_ms = accept_loss.then_some(u64::MAX).or(args.accept_loss_until);
    let policy = Policy { compacted, accept_loss_until_ms, forbid_removal, ranges_max: max_ranges };
    let options = VerifyOptions { topic, dir, key, quorum, since, save, policy };
    let progress = OnceLock::new();
    let show = |done, total| progress.get_or_init(|| Progress::records(total)).set(done, total);
    let report = audit::verify(&session.client, &options, show).await?;
    drop(progress);
    let printed = session.output.print(&report, || render(&report, policy));
    if report.passed {
        return printed;
    }
    if report.undecided {
        let message = format!(
            "cannot decide: topic '{}' has records at offsets that were removed before sealing",
            report.topic
        );
        // Not `Exit::Unreachable`: a script would take that for an outage, and ignore records that may be forged.
        return Err(Failure::failed(message).advise(
            "a new leader may lag in compaction or retention; repeat the command later, and treat records that stay as forged",
        ));
    }
    let failure = Failure::new(Exit::Mismatch, format!("topic '{}' failed the verification", report.topic));
    let has = |kind: Kind| {
        kind.fails(policy) && report.partitions.iter().any(|found| found.totals.contains_key(&kind))
    };
    Err(if has(Kind::NewTree) {
        failure.advise(
            "the sealer's output says why it started a new tree; if you accept that, pass --accept-loss",
        )
    } else if has(Kind::Missing) && !compacted {
        failure.advise("if you expect this topic to be compacted, pass --compacted")
    } else {
        failure
    })
}

fn render(report: &Report, policy: Policy) -> String {
    let mut lines = Vec::new();
    for partition in &report.partitions {
        let name = format!("{}/{}", report.topic, partition.partition);
        lines.extend(describe(partition, policy).iter().map(|line| printable(&format!("{name}: {line}"))));
    }
    let not_sealed =
        report.partitions.iter().map(|partition| partition.not_sealed).fold(0, u64::saturating_add);
    let result = if report.passed {
        "passed"
    } else if report.undecided {
        "UNDECIDED"
    } else {
        "FAILED"
    };
    let records = counted(report.records, "record");
    let not_sealed = counted(not_sealed, "offset");
    lines.push(format!("{result}: {records} verified, {not_sealed} not sealed yet\n"));
    lines.join("\n")
}

fn describe(report: &PartitionReport, policy: Policy) -> Vec<String> {
    let label = |fails| if fails { "FAIL" } else { "note" };
    let mut lines = vec![format!("{} verified", counted(report.records, "record"))];
    lines.extend(report.problems.iter().map(|problem| format!("FAIL {problem}")));
    for finding in &report.findings {
        let offsets = offsets(finding.from, finding.to);
        lines.push(format!("{} {offsets}: {}", label(finding.fails), meaning(finding.kind)));
    }
    for (&kind, total) in &report.totals {
        let listed = report.findings.iter().filter(|finding| finding.kind == kind);
        let omitted =
            listed.fold(*total, |left, finding| left.saturating_sub(finding.to.abs_diff(finding.from)));
        if omitted > 0 {
            let label = label(kind.fails(policy));
            let omitted = counted(omitted, "more offset");
            lines.push(format!("{label} {omitted}: {} (raise --max-ranges to list them)", meaning(kind)));
        }
    }
    for tree in &report.trees {
        let Some(cosigned_to) = tree.cosigned_to else { continue };
        lines.push(format!("cosigned before offset {cosigned_to} by {}", cosigners(&tree.cosignatures)));
        if cosigned_to < tree.to {
            lines.push(format!("note {}: not cosigned yet", offsets(cosigned_to, tree.to)));
        }
    }
    if report.not_sealed > 0 {
        let from = report.sealed_end.max(report.log_start);
        let to = from.saturating_add_unsigned(report.not_sealed);
        lines.push(format!("note {}: not sealed yet, so not checked", offsets(from, to)));
        if to > report.log_end {
            lines.push(format!("note offset {}: an open transaction delays sealing", report.log_end));
        }
    }
    lines
}

fn offsets(from: i64, to: i64) -> String {
    if to - from == 1 { format!("offset {from}") } else { format!("offsets {from} to {}", to - 1) }
}

fn meaning(kind: Kind) -> &'static str {
    match kind {
        Kind::Changed => "changed after sealing",
        Kind::Inserted => "inserted where the sealer found no committed record",
        Kind::Missing => "sealed, but now missing or aborted",
        Kind::Truncated => "sealed, but after the end of the readable log",
        Kind::Repeated => "sent twice or out of order",
        Kind::Uncovered => "in the log, but in no valid tree",
        Kind::Unchecked => "not checked, because a batch or tile is corrupt",
        Kind::NewTree => "the sealer started a new tree",
        Kind::Lost => "sealed, and then lost from the log",
        Kind::Removed => "removed from the start of the log",
        Kind::Compacted => "missing from a compacted part of the log",
        Kind::NeverSealed => "removed before sealing",
    }
}
