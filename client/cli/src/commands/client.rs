//! `cairn client`: lists the applications that use the cluster or one topic.

use crate::{
    commands::verify::cluster::outcome::millis,
    support::{
        exit::Exit,
        failure::Failure,
        session::Session,
        table::{Align, Table},
    },
};
use cairn_client::{ClientList, ClientUsage, TopicUsage};
use cairn_values::format::activity;
use clap::{Subcommand, builder::NonEmptyStringValueParser};
use serde_json::{Value, json};
use std::cmp::Reverse;

/// Printed at the end of `cairn client --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  cairn client list                   show every client's library and topics
  cairn client list --topic orders    show who produces to a topic and who consumes it
";
/// A cell of the table has this many topics. JSON has all.
const TOPICS_SHOWN_MAX: usize = 3;

/// Subcommands of `client`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClientCommand {
    /// List the clients that are connected or used a topic in the last hour; exit 1 if the list is incomplete
    #[command(visible_alias = "ls")]
    List {
        /// List only the producers and consumers of this topic
        #[arg(long, value_parser = NonEmptyStringValueParser::new())]
        topic: Option<String>,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(command: &ClientCommand, session: &Session) -> Result<(), Failure> {
    let ClientCommand::List { topic } = command;
    let list = session.client.admin().list_clients(topic.as_deref()).await?;
    let complete = check_complete(&list);
    let if_empty = match complete {
        Ok(()) if topic.is_some() => "no client has used this topic in the last hour",
        _ => "the brokers reported no clients",
    };
    let rows: Vec<Value> = list.clients.iter().map(to_json).collect();
    session.output.print_list(&rows, &table(&list.clients), if_empty)?;
    complete
}

/// Fails unless every broker has reported all of its clients, so that a script never takes a topic for unused by mistake.
fn check_complete(list: &ClientList) -> Result<(), Failure> {
    let unreachable =
        list.unreachable.iter().map(|(id, reason)| format!("broker {id} did not report: {reason}"));
    let truncated = list
        .truncated
        .iter()
        .map(|id| format!("broker {id} had more clients and topics than it can remember"));
    let reasons: Vec<String> = unreachable.chain(truncated).collect();
    if reasons.is_empty() {
        return Ok(());
    }
    let missing: Vec<u32> = list.unreachable.iter().map(|(id, _)| *id).collect();
    let failure = Failure::new(Exit::Failed, format!("the list is incomplete: {}", reasons.join("; ")));
    Err(failure.detail("missing_brokers", missing).detail("truncated_brokers", list.truncated.clone()))
}

fn to_json(client: &ClientUsage) -> Value {
    let topics = |topics: &[TopicUsage]| {
        let topic = |usage: &TopicUsage| json!({ "topic": usage.topic, "bytes_per_second": usage.bytes_per_second, "idle_ms": millis(usage.idle) });
        Value::from_iter(topics.iter().map(topic))
    };
    json!({
        "principal": client.principal,
        "client_id": client.client_id,
        "library": known(&client.library),
        "version": known(&client.version),
        "address": client.address,
        "protocol": client.protocol,
        "connections": client.connections,
        "produced": topics(&client.produced),
        "consumed": topics(&client.consumed),
    })
}

fn known(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

fn table(clients: &[ClientUsage]) -> Table {
    let mut table = Table::new(&[
        ("USER", Align::Left),
        ("CLIENT ID", Align::Left),
        ("LIBRARY", Align::Left),
        ("VERSION", Align::Left),
        ("ADDRESS", Align::Left),
        ("PROTOCOL", Align::Left),
        ("CONNECTIONS", Align::Right),
        ("PRODUCES", Align::Left),
        ("CONSUMES", Align::Left),
    ]);
    for client in clients {
        let ClientUsage { principal, client_id, library, version, address, protocol, .. } = client;
        let produced = topics_text(&client.produced);
        let consumed = topics_text(&client.consumed);
        let connections = client.connections.to_string();
        let cells =
            [principal, client_id, library, version, address, protocol, &connections, &produced, &consumed];
        table.row(cells.map(|cell| known(cell).unwrap_or("-").to_owned()));
    }
    table
}

/// Names the busiest topics with their rates.
fn topics_text(topics: &[TopicUsage]) -> String {
    let mut topics = Vec::from_iter(topics);
    topics.sort_by_key(|usage| (Reverse(usage.bytes_per_second), usage.idle));
    let mut parts = Vec::new();
    for usage in topics.iter().take(TOPICS_SHOWN_MAX) {
        let name = usage.topic.as_deref().unwrap_or("hidden topics");
        parts.push(format!("{name} ({})", activity(usage.bytes_per_second, millis(usage.idle))));
    }
    if topics.len() > TOPICS_SHOWN_MAX {
        parts.push(format!("{} more", topics.len() - TOPICS_SHOWN_MAX));
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_list_fails_and_names_the_broker() {
        let mut list = ClientList::default();
        assert!(check_complete(&list).is_ok());
        list.truncated.push(2);
        let message = check_complete(&list).unwrap_err().message;
        assert!(message.starts_with("the list is incomplete: broker 2 had more"), "{message}");
    }

    #[test]
    fn cell_shows_the_busiest_topics_and_counts_the_rest() {
        let topics = [0, 3, 1, 2, 0].map(|rate| {
            let mut usage = TopicUsage::default();
            usage.topic = (rate != 2).then(|| format!("t{rate}"));
            usage.bytes_per_second = rate;
            usage
        });
        assert_eq!(topics_text(&topics), "t3 (3 B/s), hidden topics (2 B/s), t1 (1 B/s), 2 more");
    }
}
