//! `cairn tier verify`: has a broker check the objects that the cluster uses.

use crate::support::{
    backups::{damaged_json, damaged_text, show_progress},
    failure::Failure,
    session::Session,
    table::{bytes, counted},
};
use cairn_client::VerifyOptions;
use serde_json::json;

/// Arguments of `tier verify`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topics to check; by default all topics and the metadata backup
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Check that the objects exist with their sizes, without downloading the records
    #[arg(long)]
    quick: bool,
}

/// Prints the result, and fails if an object is missing or corrupt.
pub(super) async fn run(args: &Args, session: &Session) -> Result<(), Failure> {
    let mut options = VerifyOptions::default();
    options.topics = args.topics.clone();
    options.quick = args.quick;
    let report = session.client.admin().verify_store(options, show_progress(session.output)).await?;
    let value = json!({
        "partitions": report.partitions,
        "objects": report.objects,
        "bytes": report.bytes,
        "damaged": damaged_json(&report.damaged),
    });
    session.output.print(&value, || {
        format!(
            "{}checked the {} of {} ({}) in {}\n",
            damaged_text(&report.damaged),
            if args.quick { "sizes" } else { "checksums" },
            counted(report.objects, "object"),
            bytes(report.bytes),
            counted(report.partitions, "partition"),
        )
    })?;
    if report.damaged.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format!("found {}", counted(report.damaged.len() as u64, "damaged object")))
        .advise("brokers now upload what a replica still has, so repeat this command in a minute; put each remaining object back from an earlier version or a copy of the bucket"))
}
