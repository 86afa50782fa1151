//! `cairn tier adopt`: makes a restored or recovered cluster the owner of its objects in the remote store.

use crate::support::{
    backups::show_progress,
    failure::Failure,
    session::Session,
    table::{Align, Table, counted},
};
use cairn_client::{AdoptOptions, AdoptReport, ReplacedLog};
use serde_json::json;

/// Arguments of `tier adopt`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Skip the check that no other running cluster uses the objects
    #[arg(long)]
    force: bool,
    /// After a recovery: adopt although objects are missing, or the store's copy replaces a log and any new records in it
    #[arg(long)]
    accept_data_loss: bool,
}

/// Adopts the objects and prints the result.
pub(super) async fn run(args: &Args, session: &Session) -> Result<(), Failure> {
    let mut options = AdoptOptions::default();
    (options.dry_run, options.force, options.accept_data_loss) =
        (args.dry_run, args.force, args.accept_data_loss);
    let report = session.client.admin().adopt_store(options, show_progress(session.output)).await?;
    let log = |log: &ReplacedLog| json!({ "topic": log.topic, "partition": log.partition, "end_offset": log.end_offset });
    let replaced: Vec<_> = report.replaced.iter().map(log).collect();
    let value = json!({ "applied": report.applied, "partitions": report.partitions, "replaced": replaced });
    session.output.print(&value, || text(&report))?;
    if report.applied || args.dry_run {
        return Ok(());
    }
    Err(Failure::failed("the store has records that the recovered logs of the listed partitions lack").advise(
        "adoption brings those records back, and discards any that these partitions accepted since the recovery\n\
         stop their producers, copy the new records, then run: cairn tier adopt --accept-data-loss",
    ))
}

fn text(report: &AdoptReport) -> String {
    let mut table = Table::new(&[("REPLACED LOG", Align::Left), ("CONTINUES AT", Align::Right)]);
    for log in &report.replaced {
        table.row([format!("{}/{}", log.topic, log.partition), log.end_offset.to_string()]);
    }
    let replaced = if report.replaced.is_empty() { String::new() } else { table.render() + "\n" };
    let found = match report.partitions {
        0 => String::new(),
        count => format!("found later uploads of {}\n", counted(count, "partition")),
    };
    let result = match report.applied {
        true => "this cluster owns its objects in the store: it uploads, and deletes what expires",
        false => "nothing was changed",
    };
    format!("{replaced}{found}{result}\n")
}
