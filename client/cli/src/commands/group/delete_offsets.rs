//! `cairn group delete-offsets`: deletes a group's committed offsets for topics that its members do not subscribe to.

use crate::support::{
    exit::Exit,
    failure::Failure,
    session::Session,
    table::{Align, Table},
};
use cairn_client::{GroupDescription, GroupOffset};
use cairn_doctor::GroupRole;
use cairn_values::text::{operand, printable};
use clap::Args;
use serde_json::json;

/// Arguments of `group delete-offsets`.
#[derive(Debug, Args)]
pub(crate) struct DeleteOffsetsArgs {
    /// Group name
    name: String,
    /// Topic whose offsets to delete; may be repeated. No member of the group may be subscribed to it
    #[arg(short, long, required_unless_present = "all_topics")]
    topic: Vec<String>,
    /// Delete the offsets of every topic
    #[arg(long, conflicts_with_all = ["topic", "partition"])]
    all_topics: bool,
    /// Delete only the offset of this partition [default: all]
    #[arg(short, long, value_name = "P")]
    partition: Option<u32>,
    /// Print the offsets without deleting them
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(args: &DeleteOffsetsArgs, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let group = admin.describe_group(&args.name).await?;
    let mut offsets = select(args, &group)?;
    let mut kept = Vec::new();
    if !args.dry_run {
        let partitions: Vec<_> = offsets.iter().map(|entry| (entry.topic.clone(), entry.partition)).collect();
        // The coordinator keeps a topic's offsets if a member has subscribed to it since the check in `select`.
        kept = admin.delete_group_offsets(&args.name, partitions).await?;
        offsets.retain(|entry| !kept.iter().any(|key| key.0 == entry.topic && key.1 == entry.partition));
    }
    if session.output.is_json() {
        for entry in &offsets {
            let value = json!({
                "group": args.name,
                "topic": entry.topic,
                "partition": entry.partition,
                "offset": entry.offset,
                "dry_run": args.dry_run,
            });
            session.output.print(&value, String::new)?;
        }
    } else if !offsets.is_empty() {
        session.output.print(&(), || text(args, &offsets))?;
    }
    if let Some(role) = GroupRole::of(&args.name).filter(|_| !offsets.is_empty()) {
        let cost = role.deletion_cost();
        session.output.print_note(&format!("note: these offsets are {role}; without them, {cost}"));
    }
    kept.first().map_or(Ok(()), |(topic, _)| Err(subscribed(&args.name, topic)))
}

/// Returns the offsets to delete. Fails if a named topic has none or a member subscribes to one, so that a mistake deletes nothing.
fn select<'a>(
    args: &DeleteOffsetsArgs,
    group: &'a GroupDescription,
) -> Result<Vec<&'a GroupOffset>, Failure> {
    let is_selected = |entry: &&GroupOffset| {
        (args.all_topics || args.topic.contains(&entry.topic))
            && args.partition.is_none_or(|partition| partition == entry.partition)
    };
    let offsets: Vec<&GroupOffset> = group.offsets.iter().filter(is_selected).collect();
    let missing = args.topic.iter().find(|topic| !offsets.iter().any(|entry| entry.topic == **topic));
    if missing.is_some() || offsets.is_empty() {
        let scope = match (missing, args.partition) {
            (Some(topic), Some(partition)) => format!(" for partition {partition} of '{topic}'"),
            (Some(topic), None) => format!(" for topic '{topic}'"),
            (None, _) => String::new(),
        };
        return Err(Failure::new(
            Exit::NotFound,
            format!("group '{}' has no committed offset{scope}", args.name),
        )
        .advise(format!("list its offsets with: cairn group describe {}", operand(&args.name)))
        .detail("group", args.name.as_str()));
    }
    let mut subscriptions = group.members.iter().flat_map(|member| &member.topics);
    match subscriptions.find(|topic| offsets.iter().any(|entry| entry.topic == **topic)) {
        Some(topic) => Err(subscribed(&args.name, topic)),
        None => Ok(offsets),
    }
}

fn subscribed(group: &str, topic: &str) -> Failure {
    Failure::failed(format!("members of group '{group}' are subscribed to topic '{topic}'"))
        .advise(format!("stop them first; list them with: cairn group describe {}", operand(group)))
        .detail("group", group)
        .detail("topic", topic)
}

fn text(args: &DeleteOffsetsArgs, offsets: &[&GroupOffset]) -> String {
    let mut table =
        Table::new(&[("TOPIC", Align::Left), ("PARTITION", Align::Right), ("OFFSET", Align::Right)]);
    for entry in offsets {
        table.row([entry.topic.clone(), entry.partition.to_string(), entry.offset.to_string()]);
    }
    let action = if args.dry_run { "would delete" } else { "deleted" };
    format!("{action} these offsets of group '{}':\n{}", printable(&args.name), table.render())
}
