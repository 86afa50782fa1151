//! `cairn cluster restore`: rebuilds a lost cluster from the remote store, or lists the backups there.

use crate::support::{
    backups::{damaged_json, damaged_text, offsets_text, show_progress},
    failure::Failure,
    session::Session,
    table::{Align, Table, counted},
};
use cairn_client::{
    AdminError, BackupSummary, ErrorCode, ExpiredTopic, RestoreOptions, RestoreReport, RestoredPartition,
};
use cairn_values::format::{duration, timestamp};
use clap::Args;
use serde_json::{Value, json};

/// Arguments of `cluster restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// ID of the cluster to restore; without it, the command lists the clusters in the store
    #[arg(long, value_name = "CLUSTER-ID")]
    from: Option<String>,
    /// Show what would be restored, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Restore although objects are missing or corrupt
    #[arg(long, requires = "from")]
    accept_data_loss: bool,
    /// Keep records that are older than retention.ms, by setting it to -1 on their topics
    #[arg(long, requires = "from")]
    keep_expired: bool,
}

/// Restores the cluster and prints what was restored.
pub(super) async fn run(args: &RestoreArgs, session: &Session) -> Result<(), Failure> {
    let Some(source) = &args.from else { return list(session).await };
    let mut options = RestoreOptions::default();
    options.dry_run = args.dry_run;
    options.accept_data_loss = args.accept_data_loss;
    options.keep_expired = args.keep_expired;
    let restored =
        session.client.admin().restore_cluster(source, options, show_progress(session.output)).await;
    let report = restored.map_err(|error| match error {
        AdminError::OutcomeUnknown { .. }
        | AdminError::Rejected { retryable: true, .. }
        | AdminError::Rejected { code: ErrorCode::StorageFailed, .. } => {
            Failure::from(error).advise("repeat the command: it resumes the restore")
        }
        error => error.into(),
    })?;
    session.output.print(&report_json(&report), || report_text(&report))?;
    if report.applied || report.damaged.is_empty() || args.accept_data_loss {
        return Ok(());
    }
    Err(Failure::failed(format!("the backup has {}", counted(report.damaged.len() as u64, "damaged object")))
        .advise("put each object back, or add --accept-data-loss to restore without the listed offsets"))
}

async fn list(session: &Session) -> Result<(), Failure> {
    let backups = session.client.admin().list_backups().await?;
    let mut table =
        Table::new(&[("CLUSTER", Align::Left), ("LAST BACKUP", Align::Left), ("TOPICS", Align::Right)]);
    for backup in &backups {
        table.row([backup.cluster_id.clone(), timestamp(backup.written_ms), backup.topics.to_string()]);
    }
    let rows: Vec<_> = backups.iter().map(backup_json).collect();
    let if_empty = "the store has no backup of another cluster; check the brokers' remote-store";
    session.output.print_list(&rows, &table, if_empty)?;
    if !backups.is_empty() {
        session.output.print_note("restore one with: cairn cluster restore --from CLUSTER");
    }
    Ok(())
}

fn backup_json(backup: &BackupSummary) -> Value {
    json!({
        "cluster_id": backup.cluster_id,
        "written_ms": backup.written_ms,
        "topics": backup.topics,
        "users": backup.users,
        "acls": backup.acls,
        "quotas": backup.quotas,
    })
}

fn report_json(report: &RestoreReport) -> Value {
    let partition = |restored: &RestoredPartition| {
        json!({
            "topic": restored.topic,
            "partition": restored.partition,
            "start_offset": restored.offsets.start,
            "end_offset": restored.offsets.end,
            "internal": restored.internal,
        })
    };
    let expired = |ExpiredTopic { topic, retention_ms, all_records, kept, .. }: &ExpiredTopic| json!({ "topic": topic, "retention_ms": retention_ms, "all_records": all_records, "kept": kept });
    json!({
        "applied": report.applied,
        "backup": backup_json(&report.backup),
        "partitions": report.partitions.iter().map(partition).collect::<Vec<_>>(),
        "damaged": damaged_json(&report.damaged),
        "expired": report.expired.iter().map(expired).collect::<Vec<_>>(),
        "notes": report.notes,
    })
}

fn expiry_lines(report: &RestoreReport) -> impl Iterator<Item = String> {
    let lines =
        report.expired.iter().map(|ExpiredTopic { topic, retention_ms, all_records, kept, .. }| {
            let which = if *all_records { "all" } else { "some" };
            let limit = duration(retention_ms.unsigned_abs());
            let (level, result) = match kept {
                true => ("note", "the topic gets retention.ms=-1 until you change it"),
                false => ("warning", "they expire as soon as they are restored"),
            };
            format!(
                "{level}: {which} records of '{topic}' are older than its retention.ms ({limit}), so {result}"
            )
        });
    let advice = match report.applied {
        true => "to keep the expired records, do not adopt: restore into a new cluster with --keep-expired",
        false => "to keep the expired records, add --keep-expired",
    };
    lines.chain(report.expired.iter().any(|topic| !topic.kept).then(|| advice.to_owned()))
}

fn report_text(report: &RestoreReport) -> String {
    let mut table = Table::new(&[
        ("PARTITION", Align::Left),
        ("RESTORED OFFSETS", Align::Left),
        ("ANY LOSS BEGINS AT", Align::Right),
    ]);
    for RestoredPartition { topic, partition, offsets, .. } in
        report.partitions.iter().filter(|row| !row.internal)
    {
        table.row([format!("{topic}/{partition}"), offsets_text(offsets), offsets.end.to_string()]);
    }
    let backup = &report.backup;
    let summary = format!(
        "{} {}, {}, {} and {} of cluster {}, as of {}",
        if report.applied { "restored" } else { "would restore" },
        counted(backup.topics, "topic"),
        counted(backup.users, "user"),
        counted(backup.acls, "ACL"),
        counted(backup.quotas, "quota"),
        backup.cluster_id,
        timestamp(backup.written_ms),
    );
    let next = match report.applied {
        true => "unless this is a rehearsal, take over the source's objects with: cairn tier adopt",
        false => "nothing was changed",
    };
    let notes = report.notes.iter().map(|note| format!("note: {note}"));
    let lines: Vec<_> =
        [summary].into_iter().chain(notes).chain(expiry_lines(report)).chain([next.to_owned()]).collect();
    format!("{}\n{}{}\n", table.render(), damaged_text(&report.damaged), lines.join("\n"))
}
