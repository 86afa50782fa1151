//! `cairn tier adopt`: makes a restored, recovered or copied cluster the owner of its objects in the remote store.

use crate::support::{
    backups::show_progress,
    failure::Failure,
    session::Session,
    table::{Align, Table, counted},
};
use cairn_client::{Admin, AdminError, AdoptOptions, AdoptReport, OffsetAt, ReplacedLog};
use serde_json::json;

/// Arguments of `tier adopt`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Take the objects although another cluster runs, has changed since the restore, or owns them
    #[arg(long)]
    force: bool,
    /// Adopt although objects are missing, uploads are abandoned, or the store's copy replaces a log and any new records in it
    #[arg(long)]
    accept_data_loss: bool,
}

/// Adopts the objects and prints the result.
pub(super) async fn run(args: &Args, session: &Session) -> Result<(), Failure> {
    let mut options = AdoptOptions::default();
    options.dry_run = args.dry_run;
    options.force = args.force;
    options.accept_data_loss = args.accept_data_loss;
    let report = session.client.admin().adopt_store(options, show_progress(session.output)).await?;
    let pending = if report.applied { &report.replaced[..] } else { &[] };
    let unconfirmed = Box::pin(wait_for_leaders(&session.client.admin(), pending)).await;
    let warning = (!unconfirmed.is_empty()).then(|| {
        format!(
            "a leader may still accept records that it then discards, so start producers only when `cairn topic describe` shows \
             the listed ends of these topics: {}",
            unconfirmed.join(", ")
        )
    });
    warning.iter().for_each(|warning| session.output.print_note(&format!("warning: {warning}")));
    let log = |log: &ReplacedLog| json!({ "topic": log.topic, "partition": log.partition, "end_offset": log.end_offset });
    let replaced: Vec<_> = report.replaced.iter().map(log).collect();
    let abandoned: Vec<_> = report.abandoned.iter().map(log).collect();
    let value = json!({
        "applied": report.applied,
        "partitions": report.partitions,
        "replaced": replaced,
        "abandoned": abandoned,
        "warning": warning,
    });
    session.output.print(&value, || text(&report))?;
    if report.applied || args.dry_run {
        return Ok(());
    }
    let advice = [
        (!replaced.is_empty()).then_some(
            "a replaced log gets those records back, and loses any that it accepted since the recovery: \
             stop its producers, and copy the new records",
        ),
        (!abandoned.is_empty()).then_some(
            "adoption cannot bring an abandoned upload back: to get its records, first run cairn cluster restore on a new cluster",
        ),
        Some(match args.force {
            true => "then run: cairn tier adopt --force --accept-data-loss",
            false => "then run: cairn tier adopt --accept-data-loss",
        }),
    ];
    Err(Failure::failed("the store has records that this cluster's logs of the listed partitions lack")
        .advise(advice.into_iter().flatten().collect::<Vec<_>>().join("\n")))
}

/// Waits until the leaders have replaced their logs. Before that, one with older metadata acknowledges records that it then discards.
/// Returns each topic that it could not confirm, with the reason.
async fn wait_for_leaders(admin: &Admin, logs: &[ReplacedLog]) -> Vec<String> {
    let mut unconfirmed = Vec::new();
    for logs in logs.chunk_by(|left, right| left.topic == right.topic) {
        let Some(ReplacedLog { topic, .. }) = logs.first() else { continue };
        let partitions: Vec<_> = logs.iter().map(|log| log.partition).collect();
        if let Err(error) = ask_leaders(admin, topic, &partitions).await {
            unconfirmed.push(format!("{topic} ({error})"));
        }
    }
    unconfirmed
}

async fn ask_leaders(admin: &Admin, topic: &str, partitions: &[u32]) -> Result<(), AdminError> {
    if !admin.sync_routes(topic).await? {
        return Err(AdminError::Unreachable("the brokers have no quorum".to_owned()));
    }
    // The request names the leader epoch that the adoption has begun, so only a leader in that epoch answers it.
    admin.list_offsets(topic, partitions, OffsetAt::Latest).await.map(drop)
}

/// The logs as a table and a blank line, or nothing if there are none.
fn logs_text(logs: &[ReplacedLog], name: &'static str, end: &'static str) -> String {
    let mut table = Table::new(&[(name, Align::Left), (end, Align::Right)]);
    for log in logs {
        table.row([format!("{}/{}", log.topic, log.partition), log.end_offset.to_string()]);
    }
    if logs.is_empty() { String::new() } else { table.render() + "\n" }
}

fn text(report: &AdoptReport) -> String {
    let replaced = logs_text(&report.replaced, "REPLACED LOG", "CONTINUES AT");
    let abandoned = logs_text(&report.abandoned, "ABANDONED UPLOAD", "ENDS AT");
    let found = match report.partitions {
        0 => String::new(),
        count => format!("found later uploads of {}\n", counted(count, "partition")),
    };
    let result = match report.applied {
        true => "this cluster owns its objects in the store: it uploads, and deletes what expires",
        false => "nothing was changed",
    };
    format!("{replaced}{abandoned}{found}{result}\n")
}
