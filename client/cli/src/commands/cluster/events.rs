//! `cairn cluster events`: lists what happened in the cluster and why.

use crate::support::{event, exit::Exit, failure::Failure, session::Session, table::printable, values};
use cairn_client::{ClusterEvent, EventBatch};
use std::{collections::BTreeSet, fmt::Write as _, time::Duration};

/// How often `--follow` requests new events.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);
/// The fields that a line of text shows first. The others follow in alphabetical order.
const LEADING_FIELDS: &[&str] = &[
    "operation",
    "cause",
    "broker",
    "group",
    "topic",
    "partition",
    "partitions",
    "before",
    "after",
    "detail",
];

/// Arguments of the command.
#[derive(Debug, clap::Args)]
pub(crate) struct EventsArgs {
    /// Leave out earlier events: an age such as 2h, a time such as "2026-12-25 10:00" (UTC), or now
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = parse_since)]
    since: Option<i64>,
    /// Keep printing new events until Ctrl-C
    #[arg(long, short)]
    follow: bool,
}

fn parse_since(text: &str) -> Result<i64, cairn_values::ValueError> {
    cairn_values::strict_timestamp_ms(text, values::now_ms())
}

/// Runs the command.
pub(super) async fn run(args: &EventsArgs, session: &Session) -> Result<(), Failure> {
    let mut reader = session.client.admin().event_reader(args.since.unwrap_or(0));
    let mut reported = BTreeSet::new();
    let print_all = async {
        loop {
            let batch = reader.poll().await?;
            print(&batch, &mut reported, session)?;
            if !args.follow {
                return check_not_all_missing(&batch);
            }
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
    };
    Box::pin(print_all).await
}

/// Prints a batch. `reported` holds the brokers that are already known to be unreachable.
fn print(batch: &EventBatch, reported: &mut BTreeSet<u32>, session: &Session) -> Result<(), Failure> {
    for event in &batch.events {
        session.output.print(&event::json(event), || text(event))?;
    }
    for (broker, reason) in batch.unreachable.iter().filter(|(broker, _)| !reported.contains(broker)) {
        let reason = printable(reason);
        session
            .output
            .print_note(&format!("note: events that only broker {broker} recorded are missing: {reason}"));
    }
    *reported = batch.unreachable.iter().map(|(broker, _)| *broker).collect();
    Ok(())
}

/// Fails if no broker responded, so that an empty list always means that nothing happened.
fn check_not_all_missing(batch: &EventBatch) -> Result<(), Failure> {
    match batch.responded.is_empty() {
        true => Err(Failure::new(Exit::Unreachable, "no broker returned its events")
            .advise("check the brokers with: cairn cluster status")),
        false => Ok(()),
    }
}

fn text(event: &ClusterEvent) -> String {
    let time = values::format_timestamp(event.time_ms);
    let mut line = format!("{time} {:<5} {:<20}", event.level, event.kind);
    let mut fields: Vec<_> = event.fields.iter().filter(|(name, _)| *name != "metadata_index").collect();
    fields.sort_by_key(|(name, _)| {
        LEADING_FIELDS.iter().position(|leading| leading == name).unwrap_or(usize::MAX)
    });
    for (name, value) in fields {
        let is_word = !value.is_empty() && !value.contains([' ', '"']);
        let _ = if is_word { write!(line, " {name}={value}") } else { write!(line, " {name}={value:?}") };
    }
    if !event.fields.contains_key("metadata_index") {
        let _ = write!(line, " recorded_by={}", event.broker_id);
    }
    printable(&line) + "\n"
}
