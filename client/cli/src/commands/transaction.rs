//! `cairn transaction`: lists, describes and aborts transactions, and shows what holds back each last stable offset.

use crate::{
    commands::verify::cluster::outcome::millis,
    support::{
        exit::Exit,
        failure::Failure,
        session::Session,
        table::{self, Align, Table},
    },
};
use cairn_client::{AbortOutcome, OpenTransaction, TransactionDescription};
use cairn_values::text::operand;
use clap::Subcommand;
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

/// Printed at the end of `cairn transaction --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  cairn transaction list --open           show the open transactions
  cairn transaction list --partitions     show what holds back each last stable offset
  cairn transaction describe billing-1
  cairn transaction abort billing-1       discard its records and fence its producer
";

/// Subcommands of `transaction`.
#[derive(Debug, Subcommand)]
pub(crate) enum TransactionCommand {
    /// List the transactional ids, and the partitions whose last stable offset each one holds back
    #[command(visible_alias = "ls")]
    List {
        /// List only the ids that have an open transaction
        #[arg(long)]
        open: bool,
        /// List each partition's open transactions instead, oldest first
        #[arg(short, long, conflicts_with = "open")]
        partitions: bool,
    },
    /// Show the state of a transactional id, and its open transaction in each partition
    Describe {
        /// Transactional id
        id: String,
    },
    /// Abort the open transaction of a transactional id, and fence its producer
    Abort {
        /// Transactional id
        id: String,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(command: &TransactionCommand, session: &Session) -> Result<(), Failure> {
    match command {
        TransactionCommand::List { open, partitions } => {
            let admin = session.client.admin();
            let (ids, in_partitions) =
                tokio::try_join!(admin.list_transactions(), admin.open_transactions())?;
            match partitions {
                true => list_partitions(&ids, &in_partitions, session),
                false => list_ids(&ids, &in_partitions, *open, session),
            }
        }
        TransactionCommand::Describe { id } => describe(id, session).await,
        TransactionCommand::Abort { id } => {
            let aborted = match session.client.admin().abort_transaction(id).await? {
                AbortOutcome::Aborted => true,
                AbortOutcome::NotOpen => false,
                AbortOutcome::UnknownId => return Err(unknown_id(id)),
            };
            session.output.print(&json!({ "transactional_id": id, "aborted": aborted }), || match aborted {
                true => {
                    format!("aborted the transaction of '{}' and fenced its producer\n", table::printable(id))
                }
                false => format!("'{}' has no open transaction\n", table::printable(id)),
            })
        }
    }
}

fn unknown_id(id: &str) -> Failure {
    Failure::new(Exit::NotFound, format!("transactional id '{id}' does not exist"))
        .advise("list the ids with: cairn transaction list")
        .detail("transactional_id", id)
}

/// Whether this is its partition's oldest open transaction, and keeps the last stable offset below the high watermark.
fn holds_back(open: &OpenTransaction) -> bool {
    open.first_offset <= open.last_stable_offset && open.last_stable_offset < open.high_watermark
}

fn held_back_by(found: &TransactionDescription, in_partitions: &[OpenTransaction]) -> Vec<String> {
    let held = in_partitions.iter().filter(|open| open.producer_id == found.producer_id && holds_back(open));
    held.map(|open| format!("{}/{}", open.topic, open.partition)).collect()
}

fn duration(duration: Duration) -> String {
    table::duration(millis(duration))
}

fn list_ids(
    ids: &[TransactionDescription],
    in_partitions: &[OpenTransaction],
    only_open: bool,
    session: &Session,
) -> Result<(), Failure> {
    let mut table = Table::new(&[
        ("TRANSACTIONAL ID", Align::Left),
        ("STATE", Align::Left),
        ("OPEN FOR", Align::Right),
        ("TIMEOUT", Align::Right),
        ("HOLDS BACK", Align::Left),
    ]);
    let mut rows = Vec::new();
    for found in ids.iter().filter(|found| !only_open || found.open_for.is_some()) {
        table.row([
            found.transactional_id.clone(),
            found.state.clone(),
            found.open_for.map_or_else(|| "-".to_owned(), duration),
            duration(found.timeout),
            abbreviated(&held_back_by(found, in_partitions)),
        ]);
        rows.push(id_json(found, in_partitions));
    }
    session.output.print_list(
        &rows,
        &table,
        if only_open { "no open transactions" } else { "no transactional ids" },
    )
}

/// Joins the first few names and counts the rest.
fn abbreviated(names: &[String]) -> String {
    const SHOWN: usize = 4;
    match names.split_at_checked(SHOWN) {
        _ if names.is_empty() => "-".to_owned(),
        Some((shown, rest)) if !rest.is_empty() => format!("{} and {} more", shown.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

fn list_partitions(
    ids: &[TransactionDescription],
    in_partitions: &[OpenTransaction],
    session: &Session,
) -> Result<(), Failure> {
    let (rows, table) = partitions(ids, in_partitions);
    session.output.print_list(&rows, &table, "no partition has an open transaction")
}

/// Formats the open transactions of partitions as JSON and as a table.
fn partitions(ids: &[TransactionDescription], in_partitions: &[OpenTransaction]) -> (Vec<Value>, Table) {
    let ids: BTreeMap<i64, &str> =
        ids.iter().map(|found| (found.producer_id, &*found.transactional_id)).collect();
    let mut table = Table::new(&[
        ("TOPIC", Align::Left),
        ("PARTITION", Align::Right),
        ("TRANSACTIONAL ID", Align::Left),
        ("OPEN FOR", Align::Right),
        ("FIRST OFFSET", Align::Right),
        ("LAST STABLE", Align::Right),
        ("HIGH WATERMARK", Align::Right),
        ("HOLDS BACK", Align::Left),
    ]);
    let mut rows = Vec::new();
    for open in in_partitions {
        let id = ids.get(&open.producer_id).copied();
        table.row([
            open.topic.clone(),
            open.partition.to_string(),
            id.map_or_else(|| format!("(producer {})", open.producer_id), str::to_owned),
            duration(open.open_for),
            open.first_offset.to_string(),
            open.last_stable_offset.to_string(),
            open.high_watermark.to_string(),
            if holds_back(open) { "yes" } else { "no" }.to_owned(),
        ]);
        rows.push(json!({
            "topic": open.topic,
            "partition": open.partition,
            "transactional_id": id,
            "producer_id": open.producer_id,
            "producer_epoch": open.producer_epoch,
            "open_ms": millis(open.open_for),
            "first_offset": open.first_offset,
            "last_stable_offset": open.last_stable_offset,
            "high_watermark": open.high_watermark,
            "holds_back": holds_back(open),
        }));
    }
    (rows, table)
}

fn partition_names(found: &TransactionDescription) -> Vec<String> {
    found.partitions.iter().map(|(topic, partition)| format!("{topic}/{partition}")).collect()
}

fn id_json(found: &TransactionDescription, in_partitions: &[OpenTransaction]) -> Value {
    json!({
        "transactional_id": found.transactional_id,
        "state": found.state,
        "producer_id": found.producer_id,
        "producer_epoch": found.producer_epoch,
        "coordinator": found.coordinator,
        "timeout_ms": millis(found.timeout),
        "started_ms": found.started_ms,
        "open_ms": found.open_for.map(millis),
        "partitions": partition_names(found),
        "holds_back": held_back_by(found, in_partitions),
    })
}

async fn describe(id: &str, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let found = admin.describe_transaction(id).await?.ok_or_else(|| unknown_id(id))?;
    let mut in_partitions = admin.open_transactions().await?;
    in_partitions.retain(|open| open.producer_id == found.producer_id);
    let (rows, table) = partitions(std::slice::from_ref(&found), &in_partitions);
    let mut value = id_json(&found, &in_partitions);
    if let Some(fields) = value.as_object_mut() {
        fields.insert("partition_details".into(), rows.into());
    }
    session.output.print(&value, || {
        let mut lines = vec![
            format!("transactional id '{id}': {}, coordinated by broker {}", found.state, found.coordinator),
            format!(
                "producer {} in epoch {}, timeout {}",
                found.producer_id,
                found.producer_epoch,
                duration(found.timeout)
            ),
        ];
        if let Some(open_for) = found.open_for {
            lines.push(format!(
                "open for {} in {}",
                duration(open_for),
                abbreviated(&partition_names(&found))
            ));
            lines.push(format!("abort it with: cairn transaction abort {}", operand(id)));
        }
        let text: String = lines.iter().map(|line| table::printable(line) + "\n").collect();
        if in_partitions.is_empty() { text } else { format!("{text}\n{}", table.render()) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_partition_lists_are_abbreviated() {
        let names = |count: u32| abbreviated(&(0..count).map(|name| name.to_string()).collect::<Vec<_>>());
        assert_eq!([names(0), names(4), names(6)], ["-", "0, 1, 2, 3", "0, 1, 2, 3 and 2 more"]);
    }
}
