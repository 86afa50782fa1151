//! `cairn group reset-offsets`: sets a group's committed offsets to an absolute or relative offset, an end of the log, or
//! a time.

use crate::support::{
    exit::Exit,
    failure::Failure,
    position,
    session::Session,
    table::{self, Align, Table},
    values,
};
use cairn_client::{GroupError, OffsetAt};
use cairn_values::reset::{self, OffsetChange, PartitionOffsets, Rejection, Target};
use cairn_values::text::printable;
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;

/// Arguments of `group reset-offsets`.
#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    /// Group name; the group must have no active members
    name: String,
    /// Topic whose offsets to reset; may be repeated
    #[arg(short, long, required_unless_present = "all_topics")]
    topic: Vec<String>,
    /// Reset every topic for which the group has a committed offset
    #[arg(long, conflicts_with_all = ["topic", "partition"])]
    all_topics: bool,
    /// Reset only this partition [default: all]
    #[arg(short, long, value_name = "P")]
    partition: Option<u32>,
    /// New position in each partition: beginning (earliest), end (latest), an offset, +N or -N from the committed offset,
    /// an age such as 2h, a date or time such as 2026-01-31T09:30 (UTC unless it has an offset), or @UNIX_MILLISECONDS.
    /// Positions outside the log are clamped to its start or end
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = position::parse_target)]
    to: Target,
    /// If the group does not exist, create a queue instead of a consumer group
    #[arg(long)]
    queue: bool,
    /// Print the new offsets without committing them
    #[arg(long)]
    dry_run: bool,
}

/// Committed offsets by topic and partition.
type Committed = BTreeMap<String, BTreeMap<u32, i64>>;

pub(super) async fn run(args: &ResetArgs, session: &Session) -> Result<(), Failure> {
    let (committed, is_queue) = committed(args, session).await?;
    let topics: Vec<&String> =
        if args.all_topics { committed.keys().collect() } else { args.topic.iter().collect() };
    if topics.is_empty() {
        return Err(Failure::new(Exit::NotFound, format!("group '{}' has no committed offsets", args.name))
            .advise("name the topics with --topic, or list groups with: cairn group list"));
    }
    let mut by_topic = BTreeMap::new();
    for topic in topics {
        by_topic.insert(topic, look_up(args, session, topic, committed.get(topic)).await?);
    }
    let partitions: Vec<_> = by_topic.into_values().flatten().collect();
    let plan = reset::plan(args.to, &partitions, values::now_ms()).map_err(|rejection| match rejection {
        Rejection::NoCommittedOffset { topic, partition } => no_committed_offset(args, topic, partition),
        Rejection::ProbableTime(probable) => position::time_as_offset("--to", &probable),
    })?;
    if !args.dry_run {
        let offsets = plan.iter().map(|entry| (entry.topic.to_owned(), entry.partition, entry.to));
        match is_queue {
            true => session.client.admin().reset_queue(&args.name, offsets).await?,
            false => session.client.admin().set_group_offsets(&args.name, offsets).await?,
        }
    }
    if session.output.is_json() {
        for entry in &plan {
            let value = json!({
                "group": args.name,
                "topic": entry.topic,
                "partition": entry.partition,
                "from": entry.from,
                "to": entry.to,
                "clamped": entry.to != entry.requested,
                "dry_run": args.dry_run,
            });
            session.output.print(&value, String::new)?;
        }
        return Ok(());
    }
    for changes in plan.chunk_by(|left, right| left.topic == right.topic) {
        session.output.print(&(), || text(args, changes))?;
    }
    let beyond = plan.iter().filter(|entry| entry.requested > entry.to).count();
    if beyond > 0 {
        let partitions = table::counted(beyond as u64, "partition");
        session.output.print_note(&format!(
            "warning: the position is beyond the end of {partitions}; there the group skips all existing records"
        ));
    }
    Ok(())
}

/// Returns the committed offsets or a queue's start offsets, and whether the group is a queue. Fails if the group has members, so
/// that a dry run fails in the same way as a real reset.
async fn committed(args: &ResetArgs, session: &Session) -> Result<(Committed, bool), Failure> {
    let admin = session.client.admin();
    let mut committed = Committed::new();
    let mut insert = |topic, partition, offset| committed.entry(topic).or_default().insert(partition, offset);
    let (members, is_queue) = match admin.describe_group(&args.name).await {
        Ok(group) => {
            for entry in group.offsets {
                insert(entry.topic, entry.partition, entry.offset);
            }
            (group.summary.members, false)
        }
        Err(GroupError::OtherKind { .. }) => {
            let queue = admin.describe_queue(&args.name).await?;
            for entry in queue.partitions {
                insert(entry.topic, entry.partition, entry.start_offset);
            }
            (queue.summary.members, true)
        }
        Err(GroupError::Unknown { .. }) => (0, args.queue),
        Err(error) => return Err(error.into()),
    };
    if args.queue && !is_queue {
        return Err(Failure::failed(format!("group '{}' is a consumer group, not a queue", args.name)));
    }
    if members > 0 {
        return Err(GroupError::NotEmpty { group: args.name.clone() }.into());
    }
    Ok((committed, is_queue))
}

/// Looks up the offsets of the selected partitions of one topic.
async fn look_up<'a>(
    args: &ResetArgs,
    session: &Session,
    topic: &'a str,
    committed: Option<&BTreeMap<u32, i64>>,
) -> Result<Vec<PartitionOffsets<'a>>, Failure> {
    let count = session.describe(topic, args.partition).await?.summary.partitions;
    let partitions: Vec<u32> = args.partition.map_or_else(|| (0..count).collect(), |only| vec![only]);
    let lookup = async |at| {
        let results = session.client.admin().list_offsets(topic, &partitions, at).await?;
        Ok::<Vec<Option<i64>>, Failure>(results.into_iter().map(|result| result.offset).collect())
    };
    let starts = lookup(OffsetAt::Earliest).await?;
    let ends = lookup(OffsetAt::Latest).await?;
    let found = match args.to {
        Target::Time(timestamp_ms) => lookup(OffsetAt::Timestamp(timestamp_ms)).await?,
        Target::End => {
            let stable = session.client.admin().last_stable_offsets(topic, &partitions).await?;
            stable.into_iter().map(|stable| stable.offset).collect()
        }
        _ => vec![None; partitions.len()],
    };
    let offsets = partitions.iter().zip(starts).zip(ends).zip(found);
    let offsets = offsets.map(|(((partition, start), end), found)| PartitionOffsets {
        topic,
        partition: *partition,
        committed: committed.and_then(|offsets| offsets.get(partition)).copied(),
        log_start: start.unwrap_or(0),
        high_watermark: end.unwrap_or(0),
        found,
    });
    Ok(offsets.collect())
}

fn no_committed_offset(args: &ResetArgs, topic: &str, partition: u32) -> Failure {
    let message =
        format!("group '{}' has no committed offset for partition {partition} of '{}'", args.name, topic);
    Failure::new(Exit::NotFound, message)
        .advise("+N and -N need a committed offset: use beginning, end, an offset or a time instead")
        .detail("partition", partition)
}

/// Formats the changes of one topic.
fn text(args: &ResetArgs, changes: &[OffsetChange<'_>]) -> String {
    let topic = changes.first().map_or("", |change| change.topic);
    let mut table = Table::new(&[("PARTITION", Align::Right), ("FROM", Align::Right), ("TO", Align::Right)]);
    for entry in changes {
        let from = entry.from.map_or_else(|| "-".to_owned(), |offset| offset.to_string());
        table.row([entry.partition.to_string(), from, entry.to.to_string()]);
    }
    let done = if args.dry_run { "would resume" } else { "will resume" };
    format!("group '{}' {done} in topic '{}' at:\n{}", printable(&args.name), topic, table.render())
}
